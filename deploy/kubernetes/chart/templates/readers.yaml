{{- /* A pod that holds a job's volume for half an hour, so that `kubectl exec` can copy files out.
       It mounts no Secret. Its CronJob never runs: it is the template for `kubectl create job --from`. */}}
{{- range $name := list "drill" "backup" "archive" "restore" }}
{{- $job := get $.Values.jobs $name | default dict }}
{{- if and (include "tidemark.isEnabled" $) $job.enabled (or $job.storage $job.existingClaim) }}
{{- $settings := include "tidemark.settings" (list $ "jobs" $name) | fromJson }}
---
apiVersion: batch/v1
kind: CronJob
{{ include "tidemark.metadata" (list $ "reader" (print $name "-files") $settings.annotations) }}
spec:
  suspend: true
  schedule: "@yearly"
  jobTemplate: {{- include "tidemark.jobMetadata" (list $ "reader" $settings) | nindent 4 }}
    spec:
      backoffLimit: 0
      ttlSecondsAfterFinished: 0
      template:
        metadata: {{- include "tidemark.podMetadata" (list $ "reader" $settings dict dict) | nindent 10 }}
        spec:
          {{- include "tidemark.pod" (list $ "reader" $settings "") | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: files
              {{- include "tidemark.container" (list $ "debian" "jobs") | nindent 14 }}
              workingDir: /var/lib/tidemark
              command: [/bin/sh, -c, "trap exit TERM; sleep 1800 & wait"]
              volumeMounts:
                - {name: data, mountPath: /var/lib/tidemark, readOnly: true}
          volumes:
            - name: data
              persistentVolumeClaim: {claimName: {{ $job.existingClaim | default $name | quote }}}
{{- end }}
{{- end }}
