{{- /* The Secrets in use, by the name of their volume. Each is mounted at /secrets/NAME. */ -}}
{{- define "holdfast.secrets" -}}
{{- $v := .Values -}}
{{- $secrets := dict -}}
{{- range $volume, $auth := dict "redis-auth" $v.auth "sentinel-auth" $v.sentinel.auth "client-auth" $v.clients.auth "endpoint-auth" $v.sentinelEndpoint.auth -}}
  {{- if $auth.existingSecret -}}
    {{- $_ := set $secrets $volume (dict "name" (tpl $auth.existingSecret $) "keys" (list $auth.existingSecretPasswordKey)) -}}
  {{- end -}}
{{- end -}}
{{- range $volume, $tls := dict "redis-tls" $v.tls "client-tls" $v.clients.tls -}}
  {{- if $tls.existingSecret -}}
    {{- $keys := list $tls.certCAFilename $tls.certFilename $tls.certKeyFilename | compact | uniq -}}
    {{- $_ := set $secrets $volume (dict "name" (tpl $tls.existingSecret $) "keys" $keys) -}}
  {{- end -}}
{{- end -}}
{{- toYaml $secrets -}}
{{- end -}}

{{- /* Takes a volume's name and an auth section. */ -}}
{{- define "holdfast.login" -}}
{{- $auth := last . -}}
{{- with $auth.username }}
username: {{ quote . }}
{{- end }}
{{- if $auth.existingSecret }}
password_file: /secrets/{{ first . }}/{{ $auth.existingSecretPasswordKey }}
{{- end }}
{{- end -}}

{{- define "holdfast.redisTLS" -}}
enabled: true
verify: {{ .verify }}
{{- with .serverName }}
server_name: {{ quote . }}
{{- end }}
{{- if .existingSecret }}
{{- range $key, $file := dict "ca_file" .certCAFilename "cert_file" .certFilename "key_file" .certKeyFilename }}
{{- if $file }}
{{ $key }}: /secrets/redis-tls/{{ $file }}
{{- end }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "holdfast.clientTLS" -}}
cert_file: /secrets/client-tls/{{ .certFilename }}
key_file: /secrets/client-tls/{{ .certKeyFilename }}
{{- with .certCAFilename }}
client_ca_file: /secrets/client-tls/{{ . }}
{{- end }}
{{- end -}}

{{- /* Adds the user's keys to the chart's. Takes the chart's map, the user's, and the name of the user's. */ -}}
{{- define "holdfast.addKeys" -}}
{{- $into := index . 0 -}}
{{- range $key, $value := index . 1 -}}
  {{- $path := printf "%s.%s" (index $ 2) $key -}}
  {{- if kindIs "invalid" $value -}}
  {{- else if not (hasKey $into $key) -}}
    {{- $_ := set $into $key $value -}}
  {{- else if and (kindIs "map" $value) (kindIs "map" (get $into $key)) -}}
    {{- include "holdfast.addKeys" (list (get $into $key) $value $path) -}}
  {{- else if eq $key "listeners" -}}
    {{- fail "config.listeners cannot be set: put a listener's keys under the value listener" -}}
  {{- else -}}
    {{- fail (printf "%s is already set by the chart or by another value; remove it" $path) -}}
  {{- end -}}
{{- end -}}
{{- end -}}

{{- /* Refuses values that would be ignored, or that holdfast would refuse only once the pod starts. */ -}}
{{- define "holdfast.validate" -}}
{{- $v := .Values -}}
{{- if not (and $v.sentinel.addresses $v.sentinel.masterSet) -}}
  {{- fail "set sentinel.addresses and sentinel.masterSet, as in: --set sentinel.addresses=redis:26379 --set sentinel.masterSet=mymaster" -}}
{{- end -}}
{{- range $path, $tls := dict "tls" $v.tls "clients.tls" $v.clients.tls -}}
  {{- if and $tls.existingSecret (not $tls.enabled) -}}
    {{- fail (printf "%s.existingSecret needs %s.enabled=true" $path $path) -}}
  {{- end -}}
{{- end -}}
{{- if and $v.sentinelEndpoint.auth.existingSecret (not $v.sentinelEndpoint.enabled) -}}
  {{- fail "sentinelEndpoint.auth.existingSecret needs sentinelEndpoint.enabled=true" -}}
{{- end -}}
{{- if and $v.clients.tls.enabled (not $v.clients.tls.existingSecret) -}}
  {{- fail "clients.tls.enabled needs clients.tls.existingSecret" -}}
{{- end -}}
{{- if ne (empty $v.tls.certFilename) (empty $v.tls.certKeyFilename) -}}
  {{- fail "set both tls.certFilename and tls.certKeyFilename, or neither" -}}
{{- end -}}
{{- if and $v.tls.certFilename (not $v.tls.existingSecret) -}}
  {{- fail "tls.certFilename needs tls.existingSecret" -}}
{{- end -}}
{{- if and $v.tls.certCAFilename (ne $v.tls.certCAFilename "ca.crt") (not $v.tls.existingSecret) -}}
  {{- fail "tls.certCAFilename needs tls.existingSecret" -}}
{{- end -}}
{{- if and $v.tls.serverName (not $v.tls.enabled) -}}
  {{- fail "tls.serverName needs tls.enabled=true" -}}
{{- end -}}
{{- if and $v.clients.tls.certCAFilename (not $v.clients.tls.enabled) -}}
  {{- fail "clients.tls.certCAFilename needs clients.tls.enabled=true" -}}
{{- end -}}
{{- if and $v.replicaPort.listener (not $v.replicaPort.enabled) -}}
  {{- fail "replicaPort.listener needs replicaPort.enabled=true" -}}
{{- end -}}
{{- if and $v.tls.enabled (eq $v.tls.verify "ca") (not (and $v.tls.existingSecret $v.tls.certCAFilename)) -}}
  {{- fail "tls.verify=ca needs tls.existingSecret and tls.certCAFilename" -}}
{{- end -}}
{{- end -}}

{{- define "holdfast.config" -}}
{{- include "holdfast.validate" . -}}
{{- $v := .Values -}}

{{- $sentinel := include "holdfast.login" (list "sentinel-auth" $v.sentinel.auth) | fromYaml -}}
{{- $redis := include "holdfast.login" (list "redis-auth" $v.auth) | fromYaml -}}
{{- $addresses := kindIs "string" $v.sentinel.addresses | ternary (list $v.sentinel.addresses) $v.sentinel.addresses -}}
{{- $_ := set $sentinel "addresses" (regexSplit "[,\\s]+" (tpl (join "," $addresses) .) -1 | compact) -}}
{{- if $v.tls.enabled -}}
  {{- $_ := set $redis "tls" (include "holdfast.redisTLS" $v.tls | fromYaml) -}}
  {{- if dig "sentinel" true $v.tls -}}
    {{- $_ := set $sentinel "tls" (include "holdfast.redisTLS" $v.tls | fromYaml) -}}
  {{- end -}}
{{- end -}}

{{- $listeners := list -}}
{{- $main := $v.listener | default dict -}}
{{- range $name, $port := include "holdfast.ports" . | fromYaml -}}
  {{- $listener := include "holdfast.login" (list "client-auth" $v.clients.auth) | fromYaml -}}
  {{- $role := "master" -}}
  {{- $keys := $main -}}
  {{- $path := "listener" -}}
  {{- if eq $name "replicas" -}}
    {{- $role = "replica" -}}
    {{- $keys = mergeOverwrite (pick $main "networks" "proxy_protocol" "redis" "password" "password_file" "trust" "tls" | deepCopy) ($v.replicaPort.listener | default dict) -}}
    {{- $path = "replicaPort.listener" -}}
  {{- else if eq $name "sentinel" -}}
    {{- $role = "sentinel" -}}
    {{- $listener = include "holdfast.login" (list "endpoint-auth" $v.sentinelEndpoint.auth) | fromYaml -}}
    {{- $keys = pick $main "networks" "proxy_protocol" "tls" -}}
  {{- end -}}
  {{- $listener = merge $listener (dict "address" (printf "0.0.0.0:%v" $port) "master" $v.sentinel.masterSet "role" $role) -}}
  {{- if $v.clients.tls.enabled -}}
    {{- $_ := set $listener "tls" (include "holdfast.clientTLS" $v.clients.tls | fromYaml) -}}
  {{- end -}}
  {{- include "holdfast.addKeys" (list $listener $keys $path) -}}
  {{- /* session covers only the writes through one pod. Even with replicaCount 1, an update runs two. */ -}}
  {{- if and (eq $role "master") (eq (toString $listener.reads) "replicas") (not $listener.consistency) -}}
    {{- $_ := set $listener "consistency" "strong" -}}
  {{- end -}}
  {{- /* Without announce, the Sentinel endpoint would name a pod. The test pod also connects to this address. */ -}}
  {{- if not $listener.announce -}}
    {{- $_ := set $listener "announce" (printf "%s:%v" (include "holdfast.host" $) (get $v.service.ports $name)) -}}
  {{- end -}}
  {{- $listeners = append $listeners $listener -}}
{{- end -}}

{{- $config := dict "sentinel" $sentinel "listeners" $listeners "health" (dict "address" "0.0.0.0:9121") -}}
{{- if $redis -}}
  {{- $_ := set $config "redis" $redis -}}
{{- end -}}
{{- include "holdfast.addKeys" (list $config ($v.config | default dict | deepCopy) "config") -}}

{{- $quarter := div (include "holdfast.bytes" ((($v.resources).limits).memory | default 0)) 4 -}}
{{- if and $quarter (lt $quarter 268435456) -}}
  {{- $_ := merge $config (dict "hold" (dict "max_bytes" $quarter)) -}}
{{- end -}}
{{- toYaml $config -}}
{{- end -}}
