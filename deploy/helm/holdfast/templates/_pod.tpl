{{- /* The fields that holdfast's pods and the test pod share. */ -}}
{{- define "holdfast.pod" -}}
{{- $v := .Values -}}
automountServiceAccountToken: false
enableServiceLinks: false
{{- with concat (($v.global).imagePullSecrets | default list) ($v.image.pullSecrets | default list) }}
imagePullSecrets:
  {{- range . }}
  - {{ kindIs "string" . | ternary (dict "name" .) . | toJson }}
  {{- end }}
{{- end }}
{{- if and $v.podSecurityContext (dig "enabled" true $v.podSecurityContext) }}
securityContext: {{- omit $v.podSecurityContext "enabled" | toYaml | nindent 2 }}
{{- end }}
{{- range $key, $value := pick $v "serviceAccountName" "priorityClassName" "tolerations" }}
{{- if $value }}
{{ dict $key $value | toYaml }}
{{- end }}
{{- end }}
{{- with $v.nodeSelector }}
nodeSelector: {{- include "holdfast.strings" (list .) | nindent 2 }}
{{- end }}
volumes:
  - name: config
    configMap:
      name: {{ include "holdfast.fullname" . | quote }}
  {{- range $volume, $secret := include "holdfast.secrets" . | fromYaml }}
  - name: {{ $volume }}
    secret:
      secretName: {{ quote $secret.name }}
      items:
        {{- range $secret.keys }}
        - {key: {{ quote . }}, path: {{ quote . }}}
        {{- end }}
  {{- end }}
  {{- with $v.extraVolumes }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{- /* The fields that their containers share. */ -}}
{{- define "holdfast.container" -}}
{{- $v := .Values -}}
{{- $repository := list (($v.global).imageRegistry | default $v.image.registry) $v.image.repository | compact | join "/" -}}
{{- if $v.image.digest -}}
image: {{ printf "%s@%s" $repository $v.image.digest | quote }}
{{- else -}}
image: {{ printf "%s:%s" $repository ($v.image.tag | default .Chart.AppVersion) | quote }}
{{- end }}
imagePullPolicy: {{ $v.image.pullPolicy }}
{{- with $v.extraEnvVars }}
env: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $v.resources }}
resources: {{- toYaml . | nindent 2 }}
{{- end }}
{{- if and $v.containerSecurityContext (dig "enabled" true $v.containerSecurityContext) }}
securityContext: {{- omit $v.containerSecurityContext "enabled" | toYaml | nindent 2 }}
{{- end }}
terminationMessagePolicy: FallbackToLogsOnError
{{- /* No subPath: the kubelet would not update the files when a Secret changes. */}}
volumeMounts:
  - {name: config, mountPath: /etc/holdfast, readOnly: true}
  {{- range $volume, $_ := include "holdfast.secrets" . | fromYaml }}
  - {name: {{ $volume }}, mountPath: /secrets/{{ $volume }}, readOnly: true}
  {{- end }}
  {{- with $v.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}
