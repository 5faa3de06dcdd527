{{/* The parts that all pods share. Each takes a list that begins with the chart's root. */}}

{{/* (root, component) */}}
{{- define "tidemark.labels" -}}
app.kubernetes.io/name: tidemark
app.kubernetes.io/component: {{ index . 1 }}
tidemark/cluster: {{ (first .).Values.cluster | quote }}
{{- end }}

{{/* (root, component, name, annotations...): the metadata of an object. */}}
{{- define "tidemark.metadata" -}}
{{- $values := (first .).Values -}}
metadata:
  name: {{ index . 2 | quote }}
  labels: {{ include "tidemark.strings" (list $values.commonLabels (include "tidemark.labels" . | fromYaml)) }}
  annotations: {{ include "tidemark.strings" (prepend (slice . 3) $values.commonAnnotations) }}
{{- end }}

{{/* (root, component, settings, further labels, further annotations): the fields of a pod's metadata. */}}
{{- define "tidemark.podMetadata" -}}
{{- $values := (first .).Values }}
{{- $settings := index . 2 -}}
labels: {{ include "tidemark.strings" (list $values.commonLabels $settings.podLabels (include "tidemark.labels" . | fromYaml) (index . 3)) }}
annotations: {{ include "tidemark.strings" (list $values.commonAnnotations $settings.podAnnotations (index . 4)) }}
{{- end }}

{{/* (root, "small", "debian" or "haproxy", section): the image, and the restricted pod standard. */}}
{{- define "tidemark.container" -}}
{{- $image := (first .).Values.image }}
{{- $tag := $image.tag | default (first .).Chart.AppVersion | include "tidemark.text" }}
{{- if eq (index . 1) "debian" }}
{{- $tag = $image.jobsTag | default (printf "%s-debian" ($tag | splitList "@" | first | trimSuffix "-debian")) | include "tidemark.text" }}
{{- end }}
{{- $reference := printf "%s:%s" $image.repository $tag }}
{{- if eq (index . 1) "haproxy" }}
{{- $reference = (first .).Values.balancer.image }}
{{- end -}}
image: {{ quote $reference }}
{{- with $image.pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
resources: {{ include "tidemark.resources" (list (first .) (last .)) }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* (root, component, settings, spread): the fields of a pod's spec. An empty spread means none. */}}
{{- define "tidemark.pod" -}}
{{- $values := (first .).Values }}
{{- $settings := index . 2 }}
{{- $security := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") "fsGroupChangePolicy" "OnRootMismatch" }}
{{- with $values.userId }}
{{- $_ := merge $security (dict "runAsUser" . "runAsGroup" . "fsGroup" .) }}
{{- end }}
{{- range $key, $value := $settings.podSecurityContext }}
{{- $_ := set $security $key $value }}
{{- end -}}
automountServiceAccountToken: {{ ($settings.serviceAccount).automount | default false }}
{{- with ($settings.serviceAccount).name }}
serviceAccountName: {{ quote . }}
{{- end }}
enableServiceLinks: false
# A node gives itself 30 s to stop.
terminationGracePeriodSeconds: 45
securityContext: {{ toJson $security }}
{{- with $settings.nodeSelector }}
nodeSelector: {{ include "tidemark.strings" (list .) }}
{{- end }}
{{- range $key := list "tolerations" "topologySpreadConstraints" "hostAliases" "dnsConfig" "priorityClassName" "runtimeClassName" "schedulerName" }}
{{- with get $settings $key }}
{{ $key }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- $affinity := deepCopy $settings.affinity }}
{{- if last . }}
{{- $apart := $affinity.podAntiAffinity | default dict }}
{{- range $key, $terms := include "tidemark.spread" . | fromYaml }}
{{- $_ := set $apart $key (concat $terms (get $apart $key | default list)) }}
{{- end }}
{{- $_ := set $affinity "podAntiAffinity" $apart }}
{{- end }}
{{- with $affinity }}
affinity: {{ toJson . }}
{{- end }}
{{- with concat ($values.image.pullSecrets | default list) ($values.imagePullSecrets | default list) }}
imagePullSecrets:
  {{- range . }}
  - {{ ternary (dict "name" .) . (kindIs "string" .) | toJson }}
  {{- end }}
{{- end }}
{{- end }}

{{/* (root, component, ..., spread): prefers another machine and another zone for each pod, and may
     demand one. Spread constraints would do nothing on machines without a zone label. */}}
{{- define "tidemark.spread" -}}
{{- $keys := dict "required" "kubernetes.io/hostname" "zones" "topology.kubernetes.io/zone" -}}
preferredDuringSchedulingIgnoredDuringExecution:
  {{- range $key := $keys }}
  - weight: 100
    podAffinityTerm:
      topologyKey: {{ $key }}
      labelSelector:
        matchLabels: {{- include "tidemark.labels" $ | nindent 10 }}
  {{- end }}
{{- with get $keys (last .) }}
requiredDuringSchedulingIgnoredDuringExecution:
  - topologyKey: {{ . }}
    labelSelector:
      matchLabels: {{- include "tidemark.labels" $ | nindent 8 }}
{{- end }}
{{- end }}

{{/* (root, component, name, spread): a StatefulSet, up to the containers of its pod. */}}
{{- define "tidemark.statefulSet" -}}
{{- $root := first . }}
{{- $component := index . 1 }}
{{- $name := index . 2 }}
{{- $settings := include "tidemark.settings" (list $root $component) | fromJson -}}
apiVersion: apps/v1
kind: StatefulSet
{{ include "tidemark.metadata" (list $root $component $name $settings.annotations) }}
spec:
  {{- /* The others keep the default of 1, so that an upgrade starts no node that you have stopped. */}}
  {{- with (get $root.Values $component).replicas }}
  replicas: {{ . }}
  {{- end }}
  serviceName: {{ $name }}
  # No pod waits for another: a node is not ready until it has a quorum.
  podManagementPolicy: Parallel
  # `helm upgrade` restarts nothing. The script `restart` replaces the pods in a safe order.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {tidemark/member: {{ $name }}}
  template:
    metadata: {{- include "tidemark.podMetadata" (list $root $component $settings (dict "tidemark/member" $name) dict) | nindent 6 }}
    spec:
      {{- include "tidemark.pod" (list $root $component $settings (last .)) | nindent 6 }}
{{- end }}

{{/* (root, component): the disruption budget of pods that hold no data. */}}
{{- define "tidemark.statelessBudget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "tidemark.metadata" (append . (last .)) }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "tidemark.labels" . | nindent 6 }}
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

{{/* (root, component, name, size, sections...) */}}
{{- define "tidemark.claim" }}
{{- $sections := slice . 4 }}
{{- include "tidemark.validateSize" (list (append $sections "storage" | join ".") (index . 3)) }}
{{- $kept := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" }}
---
apiVersion: v1
kind: PersistentVolumeClaim
{{ include "tidemark.metadata" (list (first .) (index . 1) (index . 2) $kept) }}
spec:
  accessModes: [ReadWriteOnce]
  {{- with (include "tidemark.settings" (prepend $sections (first .)) | fromJson).storageClass }}
  storageClassName: {{ quote . }}
  {{- end }}
  resources:
    requests: {storage: {{ include "tidemark.text" (index . 3) | quote }}}
{{- end }}
