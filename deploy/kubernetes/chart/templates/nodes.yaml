{{- /* Each node has a StatefulSet of its own, so that its pod mounts only its own Secret. */}}
{{- if and (include "tidemark.isEnabled" .) .Values.nodes }}
{{- range .Values.nodes }}
{{- $name := printf "node-%d" (int .id) }}
{{- $ports := dict }}
{{- $first := .port }}
{{- range $offset, $listener := list "front" "back" "operator" "peer" "health" "metrics" }}
{{- $_ := set $ports $listener (add $first $offset) }}
{{- end }}
{{- include "tidemark.service" (list $ "node" $name .host $ports) }}
{{- include "tidemark.claim" (list $ "node" $name $.Values.node.storage "node") }}
---
{{ include "tidemark.statefulSet" (list $ "node" $name $.Values.spread) }}
      {{- if $.Values.restored }}
      initContainers:
        - name: restore
          {{- include "tidemark.container" (list $ "debian" "node") | nindent 10 }}
          workingDir: /var/lib/tidemark
          command:
            - /bin/sh
            - -ec
            - |
              trap 'exit 1' TERM
              cp -f /etc/tidemark/node/founding.json .
              [ -e restored.image ] || echo 'waiting for restored.image, which install-site copies'
              until [ -e restored.image ]; do sleep 1; done
          volumeMounts:
            - {name: config, mountPath: /etc/tidemark/node, readOnly: true}
            - {name: data, mountPath: /var/lib/tidemark}
      {{- end }}
      containers:
        - name: node
          {{- include "tidemark.container" (list $ "small" "node") | nindent 10 }}
          args: [serve, --config, /etc/tidemark/node/node.toml]
          env: {{ $.Values.node.extraEnv | default list | toJson }}
          ports:
            {{- range $listener, $port := $ports }}
            - {name: {{ $listener }}, containerPort: {{ $port }}}
            {{- end }}
          {{- include "tidemark.probes" $ | nindent 10 }}
          volumeMounts:
            - {name: config, mountPath: /etc/tidemark/node, readOnly: true}
            - {name: data, mountPath: /var/lib/tidemark}
            - {name: tmp, mountPath: /tmp}
            {{- range $.Values.node.extraVolumeMounts }}
            - {{ toJson . }}
            {{- end }}
      volumes:
        {{- $files := list "node.toml" "node.pem" "node.key" "keys.toml" "founding.json" }}
        {{- range list "front" "back" "operator" "peer" "cards" }}
        {{- $files = append $files (printf "anchors/%s.pem" .) }}
        {{- end }}
        {{- include "tidemark.volumes" (list $ $name $files) | nindent 8 }}
        - name: data
          persistentVolumeClaim: {claimName: {{ $name }}}
        {{- range $.Values.node.extraVolumes }}
        - {{ toJson . }}
        {{- end }}
{{- end }}
{{- with len .Values.nodes }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
{{ include "tidemark.metadata" (list $ "node" "nodes") }}
spec:
  # One node may be evicted, if a quorum remains. `maxUnavailable` would not count a missing pod.
  minAvailable: {{ max (sub . 1) (add1 (div . 2)) }}
  selector:
    matchLabels: {{- include "tidemark.labels" (list $ "node") | nindent 6 }}
{{- end }}
{{- end }}
