{{- $service := .Values.service -}}
apiVersion: v1
kind: Service
metadata: {{- include "holdfast.metadata" (dict "root" . "annotations" $service.annotations) | nindent 2 }}
spec:
  {{- range $key, $value := omit $service "ports" "nodePorts" "annotations" }}
  {{- if $value }}
  {{ $key }}: {{ toJson $value }}
  {{- end }}
  {{- end }}
  selector: {{- include "holdfast.selector" . | nindent 4 }}
  ports:
    {{- range $name, $_ := include "holdfast.ports" . | fromYaml }}
    - name: {{ $name }}
      port: {{ get $service.ports $name }}
      targetPort: {{ $name }}
      {{- with get ($service.nodePorts | default dict) $name }}
      nodePort: {{ . }}
      {{- end }}
    {{- end }}
