{{- define "holdfast.name" -}}
{{- .Values.nameOverride | default .Chart.Name | lower | replace "_" "-" | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{- /* A release's name may contain dots, but a Service's may not. */ -}}
{{- define "holdfast.fullname" -}}
{{- $name := include "holdfast.name" . -}}
{{- $default := contains $name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name $name) -}}
{{- .Values.fullnameOverride | default $default | replace "." "-" | trunc 63 | trimSuffix "-" -}}
{{- end -}}

{{- /* 55 characters keep all of a release's name, which has at most 53. */ -}}
{{- define "holdfast.metricsName" -}}
{{- include "holdfast.fullname" . | trunc 55 | trimSuffix "-" }}-metrics
{{- end -}}

{{- define "holdfast.host" -}}
{{- include "holdfast.fullname" . }}.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain -}}
{{- end -}}

{{- define "holdfast.selector" -}}
app.kubernetes.io/name: {{ include "holdfast.name" . | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- /* The test pod has another name label, so that the Services do not send to it. */ -}}
{{- define "holdfast.testSelector" -}}
app.kubernetes.io/name: {{ printf "%s-test" (include "holdfast.name" . | trunc 58) | quote }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- /* Merges a list of maps; the first has priority. Values become strings, because --set makes true a boolean. */ -}}
{{- define "holdfast.strings" -}}
{{- $all := dict -}}
{{- range reverse . -}}
  {{- range $key, $value := . -}}
    {{- $_ := set $all $key (kindIs "string" $value | ternary $value (toJson $value)) -}}
  {{- end -}}
{{- end -}}
{{- toYaml $all -}}
{{- end -}}

{{- /* Takes root, and optionally name, namespace, labels and annotations. */ -}}
{{- define "holdfast.metadata" -}}
{{- $root := .root -}}
{{- $chart := dict "app.kubernetes.io/managed-by" $root.Release.Service "helm.sh/chart" (printf "%s-%s" $root.Chart.Name $root.Chart.Version | replace "+" "_" | trunc 63 | trimAll "-_.") -}}
name: {{ .name | default (include "holdfast.fullname" $root) | quote }}
namespace: {{ .namespace | default $root.Release.Namespace | quote }}
labels: {{- include "holdfast.strings" (list .labels (include "holdfast.selector" $root | fromYaml) $root.Values.commonLabels $chart) | nindent 2 }}
{{- if or .annotations $root.Values.commonAnnotations }}
annotations: {{- include "holdfast.strings" (list .annotations $root.Values.commonAnnotations) | nindent 2 }}
{{- end }}
{{- end -}}

{{- /* The container ports that clients use, by name. */ -}}
{{- define "holdfast.ports" -}}
redis: 6379
{{- if .Values.replicaPort.enabled }}
replicas: 6380
{{- end }}
{{- if .Values.sentinelEndpoint.enabled }}
sentinel: 26379
{{- end }}
{{- end -}}

{{- /* Converts a duration, or a number of seconds, to whole seconds. */ -}}
{{- define "holdfast.seconds" -}}
{{- $text := regexMatch "[a-z]$" (toString .) | ternary (toString .) (printf "%vs" .) -}}
{{- toDate "2006-01-02Z07:00" "1970-01-01Z" | mustDateModify $text | unixEpoch -}}
{{- end -}}

{{- /* Converts a Kubernetes quantity to bytes. */ -}}
{{- define "holdfast.bytes" -}}
{{- $units := dict "" 1 "m" 0.001 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "Ki" 1024 "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776 -}}
{{- $unit := regexFind "[A-Za-z]*$" (toString .) -}}
{{- mulf (toString . | trimSuffix $unit) (get $units $unit) | int64 -}}
{{- end -}}
