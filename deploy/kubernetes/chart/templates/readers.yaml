{{- /* A pod that holds a job's volume for half an hour, so that `kubectl exec` can copy files out.
       It has no key. Its CronJob never runs: it is the template for `kubectl create job --from`. */}}
{{- range $name := list "drill" "backup" "archive" }}
{{- $job := get $.Values.jobs $name }}
{{- if and $job.enabled (or $job.storage $job.existingClaim) }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-files
  labels: {{- include "tidemark.labels" (list $ "reader") | nindent 4 }}
spec:
  suspend: true
  schedule: "@yearly"
  jobTemplate:
    spec:
      backoffLimit: 0
      ttlSecondsAfterFinished: 0
      template:
        metadata:
          labels: {{- include "tidemark.labels" (list $ "reader") | nindent 12 }}
          annotations: {{ toJson $.Values.podAnnotations }}
        spec:
          {{- include "tidemark.pod" (list $) | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: files
              {{- include "tidemark.container" (list $ "debian" $.Values.jobs.resources) | nindent 14 }}
              workingDir: /var/lib/tidemark
              command: [/bin/sh, -c, "trap exit TERM; sleep 1800 & wait"]
              volumeMounts:
                - {name: data, mountPath: /var/lib/tidemark, readOnly: true}
          volumes:
            - name: data
              persistentVolumeClaim: {claimName: {{ $job.existingClaim | default $name | quote }}}
{{- end }}
{{- end }}
