{{/* The parts that all pods share. Each takes a list that begins with the chart's root. */}}

{{/* (root, component) */}}
{{- define "tidemark.labels" -}}
app.kubernetes.io/name: tidemark
app.kubernetes.io/component: {{ index . 1 }}
tidemark/cluster: {{ (first .).Values.cluster | quote }}
{{- end }}

{{/* (root, "small" or "debian", resources): the image, and the restricted pod standard. */}}
{{- define "tidemark.container" -}}
{{- $image := (first .).Values.image }}
{{- $tag := $image.tag | default (first .).Chart.AppVersion }}
{{- if eq (index . 1) "debian" }}
{{- $tag = $image.jobsTag | default (printf "%s-debian" ($tag | splitList "@" | first | trimSuffix "-debian")) }}
{{- end -}}
image: "{{ $image.repository }}:{{ $tag }}"
imagePullPolicy: {{ $image.pullPolicy }}
resources: {{ toJson (index . 2) }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* (root) */}}
{{- define "tidemark.pod" -}}
{{- $values := (first .).Values -}}
automountServiceAccountToken: false
enableServiceLinks: false
# A node gives itself 30 s to stop.
terminationGracePeriodSeconds: 45
securityContext:
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}
  fsGroupChangePolicy: OnRootMismatch
  {{- with $values.userId }}
  runAsUser: {{ int64 . }}
  runAsGroup: {{ int64 . }}
  fsGroup: {{ int64 . }}
  {{- end }}
{{- range $key := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with get $values $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- with $values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- end }}

{{/* (root, component, spread): prefers another machine and another zone for each pod, and may demand
     one. Spread constraints would do nothing on machines without a zone label. */}}
{{- define "tidemark.spread" -}}
{{- $keys := dict "required" "kubernetes.io/hostname" "zones" "topology.kubernetes.io/zone" -}}
affinity:
  podAntiAffinity:
    preferredDuringSchedulingIgnoredDuringExecution:
      {{- range $key := $keys }}
      - weight: 100
        podAffinityTerm:
          topologyKey: {{ $key }}
          labelSelector:
            matchLabels: {{- include "tidemark.labels" $ | nindent 14 }}
      {{- end }}
    {{- with get $keys (index . 2) }}
    requiredDuringSchedulingIgnoredDuringExecution:
      - topologyKey: {{ . }}
        labelSelector:
          matchLabels: {{- include "tidemark.labels" $ | nindent 12 }}
    {{- end }}
{{- end }}

{{/* (root, component, name): the start of a StatefulSet's spec, up to its pod's spec. */}}
{{- define "tidemark.statefulSet" -}}
serviceName: {{ index . 2 }}
# No pod waits for another: a node is not ready until it has a quorum.
podManagementPolicy: Parallel
# `helm upgrade` restarts nothing. The script `restart` replaces the pods in a safe order.
updateStrategy: {type: OnDelete}
selector:
  matchLabels: {tidemark/member: {{ index . 2 }}}
template:
  metadata:
    labels:
      {{- include "tidemark.labels" . | nindent 6 }}
      tidemark/member: {{ index . 2 }}
    annotations: {{ toJson (first .).Values.podAnnotations }}
{{- end }}

{{/* The probes of a node or the witness. */}}
{{- define "tidemark.probes" -}}
# A node does not listen while it replays its log, or waits for operators to replace it.
startupProbe:
  httpGet: {path: /livez, port: health}
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 43200
# Never /readyz: a healthy secondary fails that while the primary is down.
livenessProbe:
  httpGet: {path: /livez, port: health}
  periodSeconds: 20
  timeoutSeconds: 10
  failureThreshold: 15
readinessProbe:
  httpGet: {path: /readyz, port: health}
  periodSeconds: 2
  timeoutSeconds: 5
  failureThreshold: 2
{{- end }}

{{/* (root, Secret, paths): the volumes of every pod. Each path's last part is a key of the Secret,
     unless it is written KEY=PATH. */}}
{{- define "tidemark.volumes" -}}
- name: tmp
  emptyDir: {}
- name: config
  secret:
    secretName: {{ index . 1 }}
    # 0440
    defaultMode: 288
    items:
      {{- range index . 2 }}
      - {key: {{ splitList "=" . | first | base | quote }}, path: {{ splitList "=" . | last | quote }}}
      {{- end }}
{{- end }}

{{/* (root, component, name, size) */}}
{{- define "tidemark.claim" }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ index . 2 }}
  labels: {{- include "tidemark.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
spec:
  accessModes: [ReadWriteOnce]
  {{- with (first .).Values.storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests: {storage: {{ index . 3 }}}
{{- end }}
