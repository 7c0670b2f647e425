{{- if .Values.pdb.create -}}
{{- $limits := dict -}}
{{- range $key, $value := pick .Values.pdb "minAvailable" "maxUnavailable" -}}
  {{- if or $value (eq (toString $value) "0") -}}
    {{- $_ := set $limits $key $value -}}
  {{- end -}}
{{- end -}}
{{- if eq (len $limits) 2 -}}
  {{- fail "set pdb.minAvailable or pdb.maxUnavailable, not both" -}}
{{- end -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "holdfast.metadata" (dict "root" .) | nindent 2 }}
spec:
  selector:
    matchLabels: {{- include "holdfast.selector" . | nindent 6 }}
  {{- $limits | default (dict "maxUnavailable" 1) | toYaml | nindent 2 }}
  # No pod is ready while Redis is down. That must not block the drain of a node.
  unhealthyPodEvictionPolicy: AlwaysAllow
{{- end }}
