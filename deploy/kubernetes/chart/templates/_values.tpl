{{/* Reads the values. Helm removes a key that is set to null, and `--reuse-values` brings no new
     default, so every key that the schema does not require can be missing. */}}

{{/* (root): empty if a parent chart has switched this one off. */}}
{{- define "tidemark.isEnabled" }}
{{- if ne (toString .Values.enabled) "false" }}yes{{ end }}
{{- end }}

{{/* (root, sections...): the pod settings of a section such as `jobs`, as JSON. Each section adds to
     the maps of the one above it, and replaces its other settings. */}}
{{- define "tidemark.settings" }}
{{- $scope := (first .).Values }}
{{- $scopes := list $scope }}
{{- range rest . }}
{{- $scope = get $scope . | default dict }}
{{- $scopes = append $scopes $scope }}
{{- end }}
{{- $settings := dict }}
{{- $names := prepend (rest .) "tidemark" }}
{{- range $depth, $scope := $scopes }}
{{- range $key := list "podLabels" "podAnnotations" "annotations" "nodeSelector" "affinity" "podSecurityContext" "dnsConfig" }}
{{- $merged := get $settings $key | default dict }}
{{- range $name, $value := get $scope $key | default dict }}
{{- $_ := set $merged $name $value }}
{{- if kindIs "invalid" $value }}{{ $_ := unset $merged $name }}{{ end }}
{{- end }}
{{- $_ := set $settings $key $merged }}
{{- end }}
{{- range $key := list "tolerations" "topologySpreadConstraints" "hostAliases" "priorityClassName" "runtimeClassName" "schedulerName" "storageClass" }}
{{- if not (kindIs "invalid" (index $scope $key)) }}{{ $_ := set $settings $key (get $scope $key) }}{{ end }}
{{- end }}
{{- with $scope.serviceAccount }}
{{- $name := .name | default (ternary (slice $names 0 (add1 $depth) | join "-") "" (not (empty .create))) }}
{{- $_ := set $settings "serviceAccount" (set (deepCopy .) "name" $name) }}
{{- end }}
{{- end }}
{{- toJson $settings }}
{{- end }}

{{/* (scalar): the text of a value that YAML or --set may have read as a number or a boolean. */}}
{{- define "tidemark.text" }}
{{- if kindIs "string" . }}{{ . }}{{ else }}{{ toJson . }}{{ end }}
{{- end }}

{{/* (maps...): one map of strings, as JSON. A later map wins. */}}
{{- define "tidemark.strings" }}
{{- $strings := dict }}
{{- range . }}
{{- range $key, $value := . | default dict }}
{{- if not (kindIs "invalid" $value) }}{{ $_ := set $strings $key (include "tidemark.text" $value) }}{{ end }}
{{- end }}
{{- end }}
{{- toJson $strings }}
{{- end }}

{{/* (quantity): its number of CPUs or bytes, or 0 if it is missing. */}}
{{- define "tidemark.number" }}
{{- $text := include "tidemark.text" (. | default 0) }}
{{- $suffix := regexFind "[a-zA-Z]+$" $text }}
{{- $decimal := dict "n" 1e-9 "u" 1e-6 "m" 1e-3 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18 }}
{{- $binary := dict "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 "Ei" 0x1p60 }}
{{- mulf (trimSuffix $suffix $text) (get (merge $decimal $binary) $suffix) }}
{{- end }}

{{/* (name, quantity): refuses a size whose unit is missing, or is m where M was meant. */}}
{{- define "tidemark.validateSize" }}
{{- if lt (include "tidemark.number" (last .) | float64) 1e6 }}
{{- fail (printf "%s: %s is less than a megabyte; write a unit such as Mi or Gi" (first .) (include "tidemark.text" (last .))) }}
{{- end }}
{{- end }}

{{/* (root, section): a container's resources, as JSON. */}}
{{- define "tidemark.resources" }}
{{- $name := printf "%s.resources" (last .) }}
{{- $given := (get (first .).Values (last .)).resources | default dict }}
{{- $resources := dict }}
{{- range $kind := list "requests" "limits" }}
{{- $amounts := include "tidemark.strings" (list (get $given $kind)) | fromJson }}
{{- range $key, $amount := pick $amounts "memory" "ephemeral-storage" }}
{{- if include "tidemark.number" $amount | float64 }}
{{- include "tidemark.validateSize" (list (printf "%s.%s.%s" $name $kind $key) $amount) }}
{{- end }}
{{- end }}
{{- $_ := set $resources $kind $amounts }}
{{- end }}
{{- range $key, $limit := $resources.limits }}
{{- $request := get $resources.requests $key }}
{{- if gt (include "tidemark.number" $request | float64) (include "tidemark.number" $limit | float64) }}
{{- fail (printf "%s.requests.%s: %s is above %s.limits.%s, which is %s; set both, or set one to null" $name $key $request $name $key $limit) }}
{{- end }}
{{- end }}
{{- toJson $resources }}
{{- end }}
