{{- /* The service accounts that the values ask for. The chart gives them no rights. */}}
{{- if include "tidemark.isEnabled" . }}
{{- $accounts := dict }}
{{- range $path := list "" "node" "witness" "portal" "balancer" "jobs" "jobs.drill" "jobs.backup" "jobs.archive" "jobs.restore" }}
{{- $account := (include "tidemark.settings" (prepend (splitList "." $path | compact) $) | fromJson).serviceAccount }}
{{- if ($account).create }}
{{- $_ := set $accounts $account.name (merge (get $accounts $account.name | default dict) ($account.annotations | default dict)) }}
{{- else if ($account).annotations }}
{{- fail (printf "%s.serviceAccount.annotations: they apply only to an account that the chart creates; set create to true" $path | trimPrefix ".") }}
{{- end }}
{{- end }}
{{- range $name, $annotations := $accounts }}
---
apiVersion: v1
kind: ServiceAccount
{{ include "tidemark.metadata" (list $ "account" $name $annotations) }}
automountServiceAccountToken: false
{{- end }}
{{- end }}
