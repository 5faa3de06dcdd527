{{- /* The scheduled jobs. Each runs what its systemd unit runs, and only within its script's grant. */}}

{{- /* (root, job): the pod's spec. */}}
{{- define "tidemark.job" -}}
{{- $root := first . }}
{{- $name := index . 1 }}
{{- $job := get $root.Values.jobs $name }}
{{- $folder := "/var/lib/tidemark" }}
{{- $env := dict "TIDEMARK_PROFILE" (printf "/etc/tidemark/%s/scripts/%s.profile.toml" $name $name) }}
{{- $hasVolume := or $job.storage $job.existingClaim }}
{{- include "tidemark.pod" . }}
restartPolicy: Never
containers:
  - name: {{ $name }}
    {{- include "tidemark.container" (list $root "debian" $root.Values.jobs.resources) | nindent 4 }}
    workingDir: {{ $folder }}
    {{- if eq $name "backup" }}
    {{- $_ := merge $env (dict "TIDEMARK_BACKUP_TO" $folder "STATE_DIRECTORY" $folder) }}
    command: [/usr/share/tidemark/backup/run]
    {{- else if eq $name "archive" }}
    {{- $_ := set $env "TIDEMARK_ARCHIVE_TO" (ternary "" $folder (empty $hasVolume)) }}
    command: [/usr/share/tidemark/audit/archive]
    {{- else }}
    command:
      - /bin/sh
      - -c
      - |
        # Delete the working files of drills that are a week old. Their evidence/ and reports stay.
        find shadow-* -maxdepth 1 -type f -not -name 'report.*' -mtime +6 -delete 2>/dev/null
        exec tidemark drill start --kind shadow --require-canary $TIDEMARK_DRILL_FLAGS
    {{- end }}
    env:
      {{- range $job.extraEnv }}
      {{- $_ := unset $env .name }}
      - {{ toJson . }}
      {{- end }}
      {{- range $key, $value := $env }}
      - {name: {{ $key }}, value: {{ quote $value }}}
      {{- end }}
    volumeMounts:
      - {name: config, mountPath: /etc/tidemark/{{ $name }}, readOnly: true}
      - {name: tmp, mountPath: /tmp}
      {{- if $hasVolume }}
      - {name: data, mountPath: {{ $folder }}}
      {{- end }}
      {{- range $job.extraVolumeMounts }}
      - {{ toJson . }}
      {{- end }}
volumes:
  {{- $files := list "ca/peer.pem" }}
  {{- range list "pem" "key" "profile.toml" }}
  {{- $files = append $files (printf "scripts/%s.%s" $name .) }}
  {{- end }}
  {{- include "tidemark.volumes" (list $root $name $files) | nindent 2 }}
  {{- if $hasVolume }}
  - name: data
    persistentVolumeClaim: {claimName: {{ $job.existingClaim | default $name | quote }}}
  {{- end }}
  {{- range $job.extraVolumes }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{- range $name, $seconds := dict "drill" 3600 "backup" 3300 "archive" 43200 }}
{{- $job := get $.Values.jobs $name }}
{{- if $job.enabled }}
{{- if and $job.storage (not $job.existingClaim) }}
{{- include "tidemark.claim" (list $ "job" $name $job.storage) }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}
  labels: {{- include "tidemark.labels" (list $ "job") | nindent 4 }}
spec:
  schedule: {{ quote $job.schedule }}
  timeZone: {{ quote $.Values.jobs.timeZone }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 3000
  jobTemplate:
    spec:
      # A retry would hide a failed drill. The next run continues an archive.
      backoffLimit: 0
      activeDeadlineSeconds: {{ $seconds }}
      template:
        metadata:
          labels: {{- include "tidemark.labels" (list $ "job") | nindent 12 }}
          annotations: {{ toJson $.Values.podAnnotations }}
        spec: {{- include "tidemark.job" (list $ $name) | nindent 10 }}
{{- end }}
{{- end }}

{{- if .Values.jobs.drill.enabled }}
---
# `helm test` runs one shadow drill.
apiVersion: v1
kind: Pod
metadata:
  name: drill-test
  labels: {{- include "tidemark.labels" (list $ "job") | nindent 4 }}
  annotations: {{ merge (dict "helm.sh/hook" "test") .Values.podAnnotations | toJson }}
spec:
  activeDeadlineSeconds: 3600
  {{- include "tidemark.job" (list $ "drill") | nindent 2 }}
{{- end }}
