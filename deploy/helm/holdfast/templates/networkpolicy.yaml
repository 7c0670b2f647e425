{{- if .Values.networkPolicy.enabled -}}
{{- /* The test pod is in each rule, which also keeps "from" from being empty: that would admit everyone. */ -}}
{{- $test := dict "podSelector" (dict "matchLabels" (include "holdfast.testSelector" . | fromYaml)) -}}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {{- include "holdfast.metadata" (dict "root" .) | nindent 2 }}
spec:
  podSelector:
    matchLabels: {{- include "holdfast.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - from: {{- append (.Values.networkPolicy.clients | default list) $test | toYaml | nindent 8 }}
      ports:
        {{- range $name, $_ := include "holdfast.ports" . | fromYaml }}
        - port: {{ $name }}
        {{- end }}
    - from: {{- append (.Values.networkPolicy.metrics | default list) $test | toYaml | nindent 8 }}
      ports:
        - port: health
{{- end }}
