{{- /* Resources for the Prometheus Operator. The alert rules expect one job for a whole cluster. */}}
{{- with .Values.monitoring }}
{{- if and .enabled $.Values.nodes }}
{{- $job := printf "tidemark-%s" (trunc 8 $.Values.cluster) }}
# Fixed targets, so that a missing pod and the other centre's nodes raise alerts too.
apiVersion: monitoring.coreos.com/v1alpha1
kind: ScrapeConfig
metadata:
  name: nodes
  labels: {{ toJson .labels }}
spec:
  scrapeInterval: 15s
  staticConfigs:
    - targets: {{ toJson .targets }}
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
  labels: {{ toJson .labels }}
spec:
  scrapeInterval: 15s
  staticConfigs:
    - targets: ["portal.{{ $.Values.namespace }}.svc:8403"]
  relabelings:
    - {action: replace, targetLabel: job, replacement: {{ $job }}}
    - {action: replace, targetLabel: component, replacement: portal}
  metricRelabelings:
    - {action: keep, sourceLabels: [__name__], regex: tidemark_portal_ready}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: portal
  labels: {{ toJson .labels }}
spec:
  namespaceSelector:
    matchNames: {{ toJson $.Values.siteNamespaces }}
  selector:
    matchLabels: {{- include "tidemark.labels" (list $ "portal") | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: 15s
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $job }}}
        - {action: replace, targetLabel: component, replacement: portal}
{{- end }}
{{- if .rules }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: tidemark
  labels: {{ toJson .labels }}
spec:
  groups: {{ (fromYaml .rules).groups | required "monitoring.rules: pass alerts.yml with --set-file" | toJson }}
{{- end }}
{{- end }}
{{- end }}
