{{- $v := .Values -}}
{{- $text := include "holdfast.config" . -}}
{{- $config := fromYaml $text -}}
{{- $selector := include "holdfast.selector" . | fromYaml -}}

{{- $affinity := $v.affinity | default dict | deepCopy -}}
{{- if and $v.podAntiAffinityPreset (not (hasKey $affinity "podAntiAffinity")) -}}
  {{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" $selector) -}}
  {{- $soft := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $term)) -}}
  {{- $hard := dict "requiredDuringSchedulingIgnoredDuringExecution" (list $term) -}}
  {{- $_ := set $affinity "podAntiAffinity" (eq $v.podAntiAffinityPreset "hard" | ternary $hard $soft) -}}
{{- end -}}

apiVersion: apps/v1
kind: Deployment
metadata: {{- include "holdfast.metadata" (dict "root" .) | nindent 2 }}
spec:
  replicas: {{ int $v.replicaCount }}
  selector:
    matchLabels: {{- toYaml $selector | nindent 6 }}
  strategy:
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  template:
    metadata:
      labels: {{- include "holdfast.strings" (list $selector $v.podLabels $v.commonLabels) | nindent 8 }}
      annotations: {{- include "holdfast.strings" (list (dict "checksum/config" (sha256sum $text)) $v.podAnnotations $v.commonAnnotations) | nindent 8 }}
    spec:
      {{- include "holdfast.pod" . | nindent 6 }}
      # The preStop hook, drain.timeout, and a margin.
      terminationGracePeriodSeconds: {{ add $v.preStopSleepSeconds (include "holdfast.seconds" (($config.drain).timeout | default 10)) 40 }}
      {{- with $affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with $v.topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        - {{ hasKey . "labelSelector" | ternary . (set (deepCopy .) "labelSelector" (dict "matchLabels" $selector)) | toJson }}
        {{- end }}
      {{- end }}
      containers:
        - name: holdfast
          {{- include "holdfast.container" . | nindent 10 }}
          args: [run, -c, /etc/holdfast/holdfast.yaml]
          ports:
            {{- range $name, $port := include "holdfast.ports" . | fromYaml }}
            - {name: {{ $name }}, containerPort: {{ $port }}}
            {{- end }}
            - {name: health, containerPort: 9121}
          livenessProbe:
            httpGet: {path: /healthz, port: health}
            timeoutSeconds: 3
          readinessProbe:
            # Also passes during a failover, while commands wait for the new master.
            httpGet: {path: "/readyz?allow=waiting", port: health}
            periodSeconds: 1
            timeoutSeconds: 3
            failureThreshold: 3
          {{- if $v.preStopSleepSeconds }}
          lifecycle:
            preStop:
              sleep: {seconds: {{ int $v.preStopSleepSeconds }}}
          {{- end }}
