{{- /* Who may connect to each listener. Outgoing connections are not limited. */}}
{{- if and (include "tidemark.isEnabled" .) .Values.networkPolicy.enabled }}
{{- $policy := include "tidemark.sources" . | fromJson }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "tidemark.metadata" (list $ "policy" "deny-others") }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: tidemark}
  policyTypes: [Ingress]
{{- $hasPortalRules := and $.Values.portal.enabled (or $policy.ingress $policy.monitoring) }}
{{- $hasBalancer := and $.Values.nodes ($.Values.balancer).enabled }}
{{- range $component, $isHere := dict "node" $.Values.nodes "witness" $.Values.witness.enabled "portal" $hasPortalRules "balancer" $hasBalancer }}
{{- if $isHere }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
{{ include "tidemark.metadata" (list $ $component $component) }}
spec:
  podSelector:
    matchLabels: {{- include "tidemark.labels" (list $ $component) | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    {{- if eq $component "portal" }}
    {{- include "tidemark.allow" (list $ (list "pages" "health") list $policy.ingress) }}
    {{- else if eq $component "balancer" }}
    {{- include "tidemark.allow" (list $ (list "front" "back") list $policy.clients) }}
    {{- else }}
    {{- include "tidemark.allow" (list $ (list "peer") (list "node") $policy.sites) }}
    {{- end }}
    {{- if eq $component "node" }}
    {{- include "tidemark.allow" (list $ (list "front" "back") (list "portal" "job" "balancer") (concat $policy.sites $policy.clients $policy.operators)) }}
    {{- include "tidemark.allow" (list $ (list "operator") (list "job") (concat $policy.sites $policy.operators)) }}
    {{- /* The other centre may run a balancer even if this one does not. */}}
    {{- include "tidemark.allow" (list $ (list "health") (list "balancer") (concat $policy.sites $policy.clients)) }}
    {{- /* The other centre's Prometheus scrapes these nodes too. */}}
    {{- include "tidemark.allow" (list $ (list "metrics") list $policy.sites) }}
    {{- end }}
    {{- include "tidemark.allow" (list $ (ternary (list "metrics") (list "health" "metrics") (eq $component "balancer")) list $policy.monitoring) }}
{{- end }}
{{- end }}
{{- end }}
