{{/* (root): the lists of `networkPolicy`, as JSON. A missing one is empty. */}}
{{- define "tidemark.sources" }}
{{- $sources := dict }}
{{- range list "sites" "clients" "operators" "monitoring" "ingress" }}
{{- $_ := set $sources . (get $.Values.networkPolicy . | default list) }}
{{- end }}
{{- toJson $sources }}
{{- end }}

{{/* (sources...): the fields of a Service of type LoadBalancer. */}}
{{- define "tidemark.loadBalancer" -}}
# Keeps the caller's address, for the network policy.
externalTrafficPolicy: Local
loadBalancerSourceRanges:
  {{- range uniq . }}
  {{- if contains "/" . }}
  - {{ quote . }}
  {{- end }}
  {{- end }}
{{- end }}

{{/* (root, component, name, host, ports by name): the Service of a node or the witness. Its address
     outlives the pod's, so no peer depends on a DNS cache. */}}
{{- define "tidemark.service" }}
{{- $values := (first .).Values }}
{{- $host := index . 3 }}
{{- $isInternal := regexMatch "^[^.]+\\.[^.]+\\.svc(\\.|$)" $host }}
{{- $type := ($values.service).type | default (ternary "ClusterIP" "LoadBalancer" $isInternal) }}
---
apiVersion: v1
kind: Service
{{- $annotations := include "tidemark.strings" (list ($values.service).annotations) | replace "HOST" $host | fromJson }}
{{ include "tidemark.metadata" (list (first .) (index . 1) (index . 2) $annotations) }}
spec:
  type: {{ $type }}
  {{- if eq $type "LoadBalancer" }}
  {{- $policy := include "tidemark.sources" (first .) | fromJson }}
  {{- if not (join " " $policy.sites | contains "/") }}
  {{- fail (printf "networkPolicy.sites: %s is behind a load balancer, so list the address ranges from which the sites reach it" $host) }}
  {{- end }}
  {{- include "tidemark.loadBalancer" (concat $policy.sites $policy.clients $policy.operators $policy.monitoring) | nindent 2 }}
  {{- end }}
  # Nodes must find each other before any is ready.
  publishNotReadyAddresses: true
  selector: {tidemark/member: {{ index . 2 }}}
  ports:
    {{- range $name, $port := index . 4 }}
    - {name: {{ $name }}, port: {{ $port }}}
    {{- end }}
{{- end }}

{{/* (root, port names, this cluster's components, other sources): one rule of a network policy. */}}
{{- define "tidemark.allow" }}
{{- $values := (first .).Values }}
{{- /* A rule without a source would allow everybody. */}}
{{- if or (index . 2) (index . 3) }}
    - ports:
        {{- range index . 1 }}
        - {port: {{ . }}, protocol: TCP}
        {{- end }}
      from:
        {{- with index . 2 }}
        - namespaceSelector:
            matchExpressions:
              - {key: kubernetes.io/metadata.name, operator: In, values: {{ toJson $values.siteNamespaces }}}
          podSelector:
            matchExpressions:
              - {key: app.kubernetes.io/component, operator: In, values: {{ toJson . }}}
        {{- end }}
        {{- range index . 3 }}
        {{- if contains "/" . }}
        - ipBlock: {cidr: {{ quote . }}}
        {{- else }}
        - namespaceSelector:
            matchExpressions:
              - {key: kubernetes.io/metadata.name, operator: In, values: [{{ quote . }}]}
        {{- end }}
        {{- end }}
{{- end }}
{{- end }}
