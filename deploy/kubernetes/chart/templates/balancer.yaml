{{- /* HAProxy, which gives front ends and back ends one name for whichever centre is serving. */}}
{{- with .Values.balancer }}
{{- if and (include "tidemark.isEnabled" $) .enabled $.Values.nodes }}
{{- $settings := include "tidemark.settings" (list $ "balancer") | fromJson }}
{{- $labels := include "tidemark.labels" (list $ "balancer") }}
{{- $front := int (first $.Values.nodes).port }}
{{- $files := dict "haproxy.cfg" (include "tidemark.balancerRules" $) "pod.cfg" (include "tidemark.balancerPodSettings" $) }}
apiVersion: v1
kind: ConfigMap
{{ include "tidemark.metadata" (list $ "balancer" "balancer") }}
data:
  {{- range $name, $text := $files }}
  {{ $name }}: | {{- trim $text | nindent 4 }}
  {{- end }}
---
# Unlike the other pods, these follow a change at once: they must learn of a new node before it is needed.
apiVersion: apps/v1
kind: Deployment
{{ include "tidemark.metadata" (list $ "balancer" "balancer" $settings.annotations) }}
spec:
  {{- with .replicas }}
  replicas: {{ . }}
  {{- end }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  selector:
    matchLabels: {{- $labels | nindent 6 }}
  template:
    {{- $checksum := dict "tidemark/configuration" (toJson $files | sha256sum) }}
    metadata: {{- include "tidemark.podMetadata" (list $ "balancer" $settings dict $checksum) | nindent 6 }}
    spec:
      {{- include "tidemark.pod" (list $ "balancer" $settings "preferred") | nindent 6 }}
      containers:
        - name: haproxy
          {{- include "tidemark.container" (list $ "haproxy" "balancer") | nindent 10 }}
          # Without -W, HAProxy as the first process would ignore SIGTERM.
          command: [haproxy, -W, -db, -f, /etc/tidemark/balancer/haproxy.cfg, -f, /etc/tidemark/balancer/pod.cfg]
          ports:
            - {name: front, containerPort: {{ $front }}}
            - {name: back, containerPort: {{ add1 $front }}}
            - {name: probes, containerPort: 8404}
            - {name: metrics, containerPort: 8405}
          # A new pod gets no client, and replaces no old pod, until it has reached a node. The delay
          # covers the first checks, before which HAProxy takes every server for working.
          startupProbe:
            httpGet: {path: /startedz, port: probes}
            initialDelaySeconds: 3
            periodSeconds: 1
            timeoutSeconds: 5
            failureThreshold: 86400
          # From then on it stays ready without nodes, so that their return needs nothing of Kubernetes.
          readinessProbe:
            httpGet: {path: /livez, port: probes}
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /livez, port: probes}
            periodSeconds: 20
            timeoutSeconds: 10
          lifecycle:
            # Serve until the Service has dropped this pod.
            preStop: {sleep: {seconds: 5}}
          volumeMounts:
            - {name: config, mountPath: /etc/tidemark/balancer, readOnly: true}
      volumes:
        - name: config
          configMap: {name: balancer}
---
apiVersion: v1
kind: Service
{{ include "tidemark.metadata" (list $ "balancer" "balancer" (.service).annotations) }}
spec:
  {{- $type := (.service).type | default "ClusterIP" }}
  type: {{ $type }}
  {{- if eq $type "LoadBalancer" }}
  {{- $clients := (include "tidemark.sources" $ | fromJson).clients }}
  {{- if not (join " " $clients | contains "/") }}
  {{- fail "networkPolicy.clients: the balancer's Service is a LoadBalancer, so list the clients' address ranges" }}
  {{- end }}
  {{- include "tidemark.loadBalancer" $clients | nindent 2 }}
  {{- end }}
  selector: {{- $labels | nindent 4 }}
  ports:
    - {name: front, port: {{ $front }}}
    - {name: back, port: {{ add1 $front }}}
---
{{ include "tidemark.statelessBudget" (list $ "balancer") }}
{{- end }}
{{- end }}
