apiVersion: v1
kind: ConfigMap
metadata: {{- include "holdfast.metadata" (dict "root" .) | nindent 2 }}
data:
  holdfast.yaml: |
    {{- include "holdfast.config" . | nindent 4 }}
