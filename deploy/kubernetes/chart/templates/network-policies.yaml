{{- /* Who may connect to each listener. Outgoing connections are not limited. */}}
{{- with .Values.networkPolicy }}
{{- if .enabled }}
{{- $policy := . }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: deny-others
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: tidemark}
  policyTypes: [Ingress]
{{- $hasPortalRules := and $.Values.portal.enabled (or .ingress .monitoring) }}
{{- range $component, $isHere := dict "node" $.Values.nodes "witness" $.Values.witness.enabled "portal" $hasPortalRules }}
{{- if $isHere }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $component }}
spec:
  podSelector:
    matchLabels: {{- include "tidemark.labels" (list $ $component) | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    {{- if eq $component "portal" }}
    {{- include "tidemark.allow" (list $ (list "pages" "health") list $policy.ingress) }}
    {{- else }}
    {{- include "tidemark.allow" (list $ (list "peer") (list "node") $policy.sites) }}
    {{- end }}
    {{- if eq $component "node" }}
    {{- include "tidemark.allow" (list $ (list "front" "back") (list "portal" "job") (concat $policy.sites $policy.clients $policy.operators)) }}
    {{- include "tidemark.allow" (list $ (list "operator") (list "job") (concat $policy.sites $policy.operators)) }}
    {{- include "tidemark.allow" (list $ (list "health") list $policy.clients) }}
    {{- /* The other centre's Prometheus scrapes these nodes too. */}}
    {{- include "tidemark.allow" (list $ (list "metrics") list $policy.sites) }}
    {{- end }}
    {{- include "tidemark.allow" (list $ (list "health" "metrics") list $policy.monitoring) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
