{{- with .Values.portal }}
{{- if and (include "tidemark.isEnabled" $) .enabled }}
# The portal has no state. It is a StatefulSet so that it is upgraded after the nodes, not at once.
{{ include "tidemark.statefulSet" (list $ "portal" "portal" "preferred") }}
      containers:
        - name: portal
          {{- include "tidemark.container" (list $ "small" "portal") | nindent 10 }}
          args: [portal, --config, /etc/tidemark/portal/portal.toml]
          env: {{ .extraEnv | default list | toJson }}
          ports:
            - {name: pages, containerPort: 8400}
            - {name: health, containerPort: 8402}
            - {name: metrics, containerPort: 8403}
          # Not /readyz: while the cluster is down, people should still get the page about that.
          readinessProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet: {path: /livez, port: health}
            periodSeconds: 20
            timeoutSeconds: 10
          lifecycle:
            # Serve until the proxies have dropped this pod.
            preStop: {sleep: {seconds: 5}}
          volumeMounts:
            - {name: config, mountPath: /etc/tidemark/portal, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- range .extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        {{- $files := list "portal.toml" "portal.key" "profile.toml" "ca/peer.pem" }}
        {{- range $role, $id := dict "front-end" .frontEnd "back-end" .backEnd }}
        {{- range list "pem" "key" }}
        {{- $files = append $files (printf "%s.%s=%ss/%s.%s" $role . $role $id .) }}
        {{- end }}
        {{- end }}
        {{- include "tidemark.volumes" (list $ "portal" $files) | nindent 8 }}
        {{- range .extraVolumes }}
        - {{ toJson . }}
        {{- end }}
---
apiVersion: v1
kind: Service
{{ include "tidemark.metadata" (list $ "portal" "portal") }}
spec:
  selector: {tidemark/member: portal}
  ports:
    - {name: pages, port: 8400}
    - {name: health, port: 8402}
    - {name: metrics, port: 8403}
---
{{ include "tidemark.statelessBudget" (list $ "portal") }}
{{- if (.ingress).enabled }}
{{- $host := (urlParse .url).hostname }}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
{{ include "tidemark.metadata" (list $ "portal" "portal" .ingress.annotations) }}
spec:
  {{- with .ingress.className }}
  ingressClassName: {{ quote . }}
  {{- end }}
  tls:
    - hosts: [{{ quote $host }}]
      {{- with .ingress.tlsSecret }}
      secretName: {{ quote . }}
      {{- end }}
  rules:
    - host: {{ quote $host }}
      http:
        paths:
          # Only proxies may call this path. An Ingress has no way to refuse one, so it goes to the
          # health listener, which returns 404. A Service without pods would not do: Traefik drops
          # such a rule, and uses the next.
          - path: /forward-auth
            pathType: Prefix
            backend:
              service: {name: portal, port: {name: health}}
          - path: /
            pathType: Prefix
            backend:
              service: {name: portal, port: {name: pages}}
{{- end }}
{{- end }}
{{- end }}
