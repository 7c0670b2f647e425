{{- $options := .Values.metrics.prometheusRule -}}
{{- if $options.enabled -}}
{{- if not .Values.metrics.serviceMonitor.enabled -}}
  {{- fail "metrics.prometheusRule needs metrics.serviceMonitor.enabled=true, because the rules select the labels that it adds" -}}
{{- end -}}
{{- $scope := printf "namespace=%q,service=%q" .Release.Namespace (include "holdfast.metricsName" .) -}}
{{- $unknown := $options.disabled | default list -}}
{{- $groups := (.Files.Get "files/alerts.yaml" | fromYaml).groups -}}
{{- range $group := $groups -}}
  {{- $rules := list -}}
  {{- range $group.rules -}}
    {{- $unknown = without $unknown .alert -}}
    {{- /* Adds the scope to each selector. It identifies holdfast's targets, so the job's name need not. */ -}}
    {{- $expr := replace "{job=\"holdfast\"}" "" .expr -}}
    {{- $expr = regexReplaceAll "(^|[\\s(])(holdfast_\\w+|up|ALERTS)\\b" $expr (printf "${1}${2}{%s}" $scope) | replace "}{" "," -}}
    {{- if not (has .alert $options.disabled) -}}
      {{- $rules = append $rules (set . "expr" $expr) -}}
    {{- end -}}
  {{- end -}}
  {{- $_ := set $group "rules" $rules -}}
{{- end -}}
{{- with $unknown -}}
  {{- fail (printf "metrics.prometheusRule.disabled: there is no alert %s" (join ", " .)) -}}
{{- end -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata: {{- include "holdfast.metadata" (dict "root" . "namespace" $options.namespace "labels" $options.additionalLabels) | nindent 2 }}
spec:
  groups: {{- toYaml $groups | nindent 4 }}
{{- end }}
