{{- /* The rules that values.schema.json cannot express. */}}
{{- define "tidemark.validate" }}
{{- if not .Values.cluster }}
{{- fail "cluster: pass the site's values.yaml, which `tidemark init --kubernetes` writes" }}
{{- end }}
{{- if not .Values.image.repository }}
{{- fail "image.repository: name the repository to which you have pushed the images, such as registry.example.net/tidemark" }}
{{- end }}
{{- if ne .Release.Namespace .Values.namespace }}
{{- fail (printf "namespace: this site's Secrets and names are for %s, not %s" .Values.namespace .Release.Namespace) }}
{{- end }}
{{- if eq (empty .Values.nodes) (not .Values.witness.enabled) }}
{{- fail "nodes, witness.enabled: a release is either one centre or the witness; pass one site's values.yaml" }}
{{- end }}
{{- if and .Values.portal.enabled (not .Values.portal.url) }}
{{- fail "portal.enabled: this site has no portal's Secret; `tidemark init --portal-url` writes one for each centre" }}
{{- end }}
{{- if and (.Values.portal.ingress).enabled .Values.networkPolicy.enabled (not .Values.networkPolicy.ingress) }}
{{- fail "networkPolicy.ingress: name the ingress controller's namespace, or it cannot reach the portal" }}
{{- end }}
{{- if and (.Values.monitoring).enabled .Values.networkPolicy.enabled (not .Values.networkPolicy.monitoring) }}
{{- fail "networkPolicy.monitoring: name the namespace of Prometheus, or it cannot scrape the nodes" }}
{{- end }}
{{- if and (.Values.balancer).enabled .Values.nodes }}
{{- if not .Values.balancer.image }}
{{- fail "balancer.image: name an image that has HAProxy, such as registry.example.net/haproxy:2.6" }}
{{- end }}
{{- if and .Values.networkPolicy.enabled (not .Values.networkPolicy.clients) }}
{{- fail "networkPolicy.clients: name the namespaces of your front ends and back ends, or they cannot reach the balancer" }}
{{- end }}
{{- end }}

{{- $resources := include "tidemark.resources" (list . "node") | fromJson }}
{{- $cpus := include "tidemark.number" $resources.limits.cpu | float64 }}
{{- if and $cpus (lt $cpus 1.0) }}
{{- fail "node.resources.limits.cpu: a node needs at least 1, because a throttled one misses heartbeats" }}
{{- end }}
{{- /* Without a limit, a node sees every CPU of its machine, which has at least the requested ones. */}}
{{- $threads := $cpus | default (include "tidemark.number" $resources.requests.cpu) | floor | max 1 }}
{{- $memory := include "tidemark.number" $resources.limits.memory | float64 }}
{{- $needed := add 384 (mul 19 $threads) }}
{{- if and $memory (lt $memory (mulf $needed 0x1p20)) }}
{{- fail (printf "node.resources.limits.memory: a node with %d hashing threads needs at least %dMi, and more for its accounts" $threads $needed) }}
{{- end }}

{{- $archive := .Values.jobs.archive }}
{{- if and $archive.enabled (not (or $archive.storage $archive.existingClaim (toJson $archive.extraEnv | contains "\"TIDEMARK_ARCHIVE_STORE\""))) }}
{{- fail "jobs.archive.existingClaim: an archive is the only copy of its records, so name a claim on replicated storage, or set jobs.archive.storage, or a remote store in jobs.archive.extraEnv" }}
{{- end }}
{{- $restore := .Values.jobs.restore | default dict }}
{{- if $restore.enabled }}
{{- if not .Values.nodes }}
{{- fail "jobs.restore.enabled: a restore drill reads the cluster's keys, which must never be at the witness's site; enable it at a centre" }}
{{- end }}
{{- if not (or $restore.storage $restore.existingClaim) }}
{{- fail "jobs.restore.storage: give a size, or name an existingClaim" }}
{{- end }}
{{- if not (toJson $restore.extraEnv | contains "\"TIDEMARK_BACKUP_TO\"") }}
{{- fail "jobs.restore.extraEnv: name the backup store in TIDEMARK_BACKUP_TO" }}
{{- end }}
{{- end }}
{{- range $name := list "backup" "drill" }}
{{- $job := get $.Values.jobs $name }}
{{- if not (or $job.storage $job.existingClaim) }}
{{- fail (printf "jobs.%s.storage: give a size, or name an existingClaim" $name) }}
{{- end }}
{{- end }}
{{- end }}
