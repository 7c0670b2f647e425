{{- $name := printf "%s-test" (include "holdfast.fullname" . | trunc 58 | trimSuffix "-") -}}
{{- $labels := include "holdfast.strings" (list (include "holdfast.testSelector" . | fromYaml) .Values.podLabels) | fromYaml -}}
{{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" -}}
{{- $mayRefuse := false -}}
{{- range (include "holdfast.config" . | fromYaml).listeners -}}
  {{- $mayRefuse = or $mayRefuse .networks (.tls).client_ca_file -}}
{{- end -}}
apiVersion: v1
kind: Pod
metadata: {{- include "holdfast.metadata" (dict "root" . "name" $name "labels" $labels "annotations" $hook) | nindent 2 }}
spec:
  restartPolicy: Never
  {{- include "holdfast.pod" . | nindent 2 }}
  containers:
    - name: test
      {{- include "holdfast.container" . | nindent 6 }}
      {{- if $mayRefuse }}
      # This pod may lack the address or certificate of a client, so it asks whether holdfast has a master.
      args: [ready, -a, "{{ include "holdfast.metricsName" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}:9121"]
      {{- else }}
      # Reads a key through each port of the Service.
      args: [doctor, --announced, -c, /etc/holdfast/holdfast.yaml]
      {{- end }}
