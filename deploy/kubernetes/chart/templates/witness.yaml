{{- /* Helm renders this file first, for every site. */}}
{{- if include "tidemark.isEnabled" . }}
{{- include "tidemark.validate" . }}
{{- with .Values.witness }}
{{- if .enabled }}
{{- $ports := dict "peer" (int .port) "health" (add1 .port) }}
{{- include "tidemark.service" (list $ "witness" "witness" .host $ports) }}
{{- include "tidemark.claim" (list $ "witness" "witness" .storage "witness") }}
---
# It has no disruption budget: two healthy centres serve without it.
{{ include "tidemark.statefulSet" (list $ "witness" "witness" "") }}
      containers:
        - name: witness
          {{- include "tidemark.container" (list $ "small" "witness") | nindent 10 }}
          args: [witness, serve, --config, /etc/tidemark/witness/witness.toml]
          ports:
            {{- range $listener, $port := $ports }}
            - {name: {{ $listener }}, containerPort: {{ $port }}}
            {{- end }}
          {{- include "tidemark.probes" $ | nindent 10 }}
          volumeMounts:
            - {name: config, mountPath: /etc/tidemark/witness, readOnly: true}
            - {name: data, mountPath: /var/lib/tidemark}
            - {name: tmp, mountPath: /tmp}
      volumes:
        {{- include "tidemark.volumes" (list $ "witness" (list "witness.toml" "witness.key" "anchors/peer.pem")) | nindent 8 }}
        - name: data
          persistentVolumeClaim: {claimName: witness}
{{- end }}
{{- end }}
{{- end }}
