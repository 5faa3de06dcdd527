{{/* (root): the nodes of both centres, as a JSON list of {name, address}. */}}
{{- define "tidemark.balancerServers" }}
{{- $port := add (first .Values.nodes).port 5 | toString }}
{{- $hosts := list }}
{{- range (.Values.monitoring).targets }}
{{- if not (hasSuffix (print ":" $port) .) }}
{{- fail (printf "balancer.enabled: the balancer needs the same ports on all nodes, but monitoring.targets has %s, not port %s" . $port) }}
{{- end }}
{{- $hosts = trimSuffix (print ":" $port) . | trimAll "[]" | append $hosts | uniq }}
{{- end }}
{{- range .Values.nodes }}
{{- if not (has .host $hosts) }}
{{- fail (printf "monitoring.targets: the balancer takes the nodes from this list, so add %s:%s in both centres" .host $port) }}
{{- end }}
{{- end }}
{{- $centres := 0 }}
{{- range .Values.siteNamespaces }}
{{- if not (hasSuffix "-witness" .) }}{{ $centres = add1 $centres }}{{ end }}
{{- end }}
{{- if and (gt $centres 1) (eq (len $hosts) (len .Values.nodes)) }}
{{- fail "monitoring.targets: the balancer takes the nodes from this list, so add those of the other centre" }}
{{- end }}
{{- $servers := list }}
{{- range $hosts }}
{{- $address := . }}
{{- if hasSuffix ".svc" . }}
{{- /* HAProxy's resolver has no search domains. */}}
{{- $address = printf "%s.%s" . ($.Values.clusterDomain | default "cluster.local") }}
{{- else if contains ":" . }}
{{- /* HAProxy reads the text after the last colon as a port. */}}
{{- $address = print . ":" }}
{{- end }}
{{- $servers = append $servers (dict "name" . "address" $address) }}
{{- end }}
{{- toJson $servers }}
{{- end }}

{{/* (root): the rules of files/haproxy.cfg, with this cluster's ports. In each list of servers, the
     line of east-1 is the pattern for every node. */}}
{{- define "tidemark.balancerRules" }}
{{- $port := (first .Values.nodes).port }}
{{- $servers := include "tidemark.balancerServers" . | fromJsonArray }}
{{- $binds := dict "bind :7443" (add $port 0) "bind :7444" (add $port 1) }}
{{- range $line := .Files.Lines "files/haproxy.cfg" }}
{{- if regexMatch "^ *server \\S*east-1 " $line }}
{{- $pattern := replace "port 7447" (print "port " (add $port 4)) $line | replace "east-1" "%[1]s" | replace "10.1.0.1" "%[2]s" }}
{{- range $servers }}
{{ printf $pattern .name .address }}
{{- end }}
{{- else if hasKey $binds (trim $line) }}
    bind :{{ get $binds (trim $line) }}
{{- else if not (regexMatch "^ *(server |#|$)" $line) }}
{{ $line }}
{{- end }}
{{- end }}
{{- end }}

{{/* (root): what HAProxy needs in a pod, besides the rules. */}}
{{- define "tidemark.balancerPodSettings" }}
global
    # HAProxy would size itself for the machine's CPUs and open files, and exceed the pod's limits.
    nbthread 1
    maxconn {{ .Values.balancer.maxConnections | default 4000 | int }}
    # A gRPC connection never ends by itself, so there is nothing to wait for.
    hard-stop-after 1s

frontend probes
    mode http
    bind :8404
    http-request return status 200 if { path /livez }
    http-request return status 200 if { path /startedz } { nbsrv(running) gt 0 }
    http-request return status 503
{{- end }}
