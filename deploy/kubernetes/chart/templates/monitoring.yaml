{{- /* Resources for the Prometheus Operator. The alert rules expect one job for a whole cluster. */}}
{{- with .Values.monitoring }}
{{- if and (include "tidemark.isEnabled" $) .enabled $.Values.nodes }}
{{- $job := printf "tidemark-%s" (trunc 8 $.Values.cluster) }}
{{- $labels := include "tidemark.strings" (list $.Values.commonLabels .labels) }}
{{- $annotations := include "tidemark.strings" (list $.Values.commonAnnotations) }}
# Fixed targets, so that a missing pod and the other centre's nodes raise alerts too.
apiVersion: monitoring.coreos.com/v1alpha1
kind: ScrapeConfig
metadata:
  name: nodes
  labels: {{ $labels }}
  annotations: {{ $annotations }}
spec:
  scrapeInterval: 15s
  staticConfigs:
    - targets: {{ .targets | default list | toJson }}
  relabelings:
    - {action: replace, targetLabel: job, replacement: {{ $job }}}
{{- if $.Values.portal.enabled }}
---
# A fixed target, which is down while there is no pod. Each scrape may reach another pod, so the
# counters come from the PodMonitor.
apiVersion: monitoring.coreos.com/v1alpha1
kind: ScrapeConfig
metadata:
  name: portal
  labels: {{ $labels }}
  annotations: {{ $annotations }}
spec:
  scrapeInterval: 15s
  staticConfigs:
    - targets: ["portal.{{ $.Values.namespace }}.svc:8403"]
  relabelings:
    - {action: replace, targetLabel: job, replacement: {{ $job }}}
    - {action: replace, targetLabel: component, replacement: portal}
  metricRelabelings:
    - {action: keep, sourceLabels: [__name__], regex: tidemark_portal_ready}
{{- end }}
{{- range $component := list "portal" "balancer" }}
{{- if (get $.Values $component | default dict).enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $component }}
  labels: {{ $labels }}
  annotations: {{ $annotations }}
spec:
  namespaceSelector:
    matchNames: {{ toJson $.Values.siteNamespaces }}
  selector:
    matchLabels: {{- include "tidemark.labels" (list $ $component) | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: 15s
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
        - {action: replace, targetLabel: component, replacement: {{ $component }}}
{{- end }}
{{- end }}
{{- if .rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: tidemark
  labels: {{ $labels }}
  annotations: {{ $annotations }}
spec:
  groups: {{ (fromYaml .rules).groups | required "monitoring.rules: pass alerts.yml with --set-file" | toJson }}
{{- end }}
{{- end }}
{{- end }}
