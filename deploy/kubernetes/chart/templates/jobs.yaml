{{- /* The scheduled jobs. Each runs what its systemd unit runs, and only within its script's grant. */}}

{{- /* (root, job): the pod's spec. */}}
{{- define "tidemark.job" -}}
{{- $root := first . }}
{{- $name := index . 1 }}
{{- $job := get $root.Values.jobs $name }}
{{- $folder := "/var/lib/tidemark" }}
{{- $env := dict "TIDEMARK_PROFILE" (printf "/etc/tidemark/%s/scripts/%s.profile.toml" $name $name) }}
{{- $hasVolume := or $job.storage $job.existingClaim }}
{{- include "tidemark.pod" (list $root "job" (include "tidemark.settings" (list $root "jobs" $name) | fromJson) "") }}
restartPolicy: Never
containers:
  - name: {{ $name }}
    {{- include "tidemark.container" (list $root "debian" "jobs") | nindent 4 }}
    workingDir: {{ $folder }}
    {{- if eq $name "backup" }}
    {{- $_ := merge $env (dict "TIDEMARK_BACKUP_TO" $folder "STATE_DIRECTORY" $folder) }}
    command: [/usr/share/tidemark/backup/run]
    {{- else if eq $name "archive" }}
    {{- $_ := set $env "TIDEMARK_ARCHIVE_TO" (ternary "" $folder (empty $hasVolume)) }}
    command: [/usr/share/tidemark/audit/archive]
    {{- else if eq $name "restore" }}
    command:
      - /bin/sh
      - -c
      - exec tidemark drill start --kind restore --require-canary --dir . --keys /etc/tidemark/keys/keys.toml $TIDEMARK_DRILL_FLAGS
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
      {{- if eq $name "restore" }}
      - {name: keys, mountPath: /etc/tidemark/keys, readOnly: true}
      {{- end }}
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
  {{- if eq $name "restore" }}
  # Only the key file of a node's Secret, which follows each key rotation.
  - name: keys
    secret:
      secretName: node-{{ (first $root.Values.nodes).id }}
      # 0440
      defaultMode: 288
      items: [{key: keys.toml, path: keys.toml}]
  {{- end }}
  {{- if $hasVolume }}
  - name: data
    persistentVolumeClaim: {claimName: {{ $job.existingClaim | default $name | quote }}}
  {{- end }}
  {{- range $job.extraVolumes }}
  - {{ toJson . }}
  {{- end }}
{{- end }}

{{- /* (root, component, settings): the metadata of each Job that a CronJob starts. */}}
{{- define "tidemark.jobMetadata" -}}
{{- $metadata := (include "tidemark.metadata" (list (first .) (index . 1) "" (last .).annotations) | fromYaml).metadata -}}
metadata: {{ omit $metadata "name" | toJson }}
{{- end }}

{{- range $name, $seconds := dict "drill" 3600 "backup" 3300 "archive" 43200 "restore" 14400 }}
{{- $job := get $.Values.jobs $name | default dict }}
{{- if and (include "tidemark.isEnabled" $) $job.enabled }}
{{- $settings := include "tidemark.settings" (list $ "jobs" $name) | fromJson }}
{{- if and $job.storage (not $job.existingClaim) }}
{{- include "tidemark.claim" (list $ "job" $name $job.storage "jobs" $name) }}
{{- end }}
---
apiVersion: batch/v1
kind: CronJob
{{ include "tidemark.metadata" (list $ "job" $name $settings.annotations) }}
spec:
  schedule: {{ quote $job.schedule }}
  {{- with $.Values.jobs.timeZone }}
  timeZone: {{ quote . }}
  {{- end }}
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 3000
  jobTemplate: {{- include "tidemark.jobMetadata" (list $ "job" $settings) | nindent 4 }}
    spec:
      # A retry would hide a failed drill. The next run continues an archive.
      backoffLimit: 0
      activeDeadlineSeconds: {{ $seconds }}
      template:
        metadata: {{- include "tidemark.podMetadata" (list $ "job" $settings dict dict) | nindent 10 }}
        spec: {{- include "tidemark.job" (list $ $name) | nindent 10 }}
{{- if eq $name "drill" }}
---
# `helm test` runs one shadow drill.
apiVersion: v1
kind: Pod
metadata:
  name: drill-test
  {{- include "tidemark.podMetadata" (list $ "job" $settings dict (dict "helm.sh/hook" "test")) | nindent 2 }}
spec:
  activeDeadlineSeconds: 3600
  {{- include "tidemark.job" (list $ "drill") | nindent 2 }}
{{- end }}
{{- end }}
{{- end }}
