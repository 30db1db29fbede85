{{/*
Names and facts that several templates use. A helper that tests something prints nothing for "no".

`helm upgrade --reuse-values` ignores values.yaml, so a value that an earlier release of the chart
lacked may be missing. Such values are read as (.Values.a).b, and repeat their default.
*/}}

{{/* Short enough for the labels that a StatefulSet derives from it. */}}
{{- define "tarn.name" -}}
{{- ternary .Release.Name (printf "%s-tarn" .Release.Name) (contains "tarn" .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "tarn.selector" -}}
app.kubernetes.io/name: tarn
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "tarn.labels" -}}
{{ include "tarn.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end -}}

{{/* The DNS domain of the pods. */}}
{{- define "tarn.domain" -}}
{{ include "tarn.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end -}}

{{/* The host names of the three voters, separated by spaces. */}}
{{- define "tarn.hosts" -}}
{{- range $id := until 3 }}{{ if $id }} {{ end }}{{ include "tarn.name" $ }}-{{ $id }}.{{ include "tarn.domain" $ }}{{ end -}}
{{- end -}}

{{- define "tarn.replicas" -}}
{{ .Values.replicas | default 3 | int }}
{{- end -}}

{{- define "tarn.image" -}}
{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}
{{- end -}}

{{/* The variable that sets a broker config. */}}
{{- define "tarn.variable" -}}
KAFKA_{{ . | replace "_" "__" | replace "-" "___" | replace "." "_" | upper }}
{{- end -}}

{{/* Takes (list $ NAME). The value of a variable in `env`, or "valueFrom". */}}
{{- define "tarn.env" -}}
{{- range (first .).Values.env }}{{ if eq .name (last $) }}{{ .value | default "valueFrom" }}{{ end }}{{ end -}}
{{- end -}}

{{/* Takes (list $ KEY). The value of a broker config that `env` or `config` sets. */}}
{{- define "tarn.configured" -}}
{{- $variable := include "tarn.env" (list (first .) (include "tarn.variable" (last .))) -}}
{{ $variable | default (get ((first .).Values.config | default dict) (last .)) }}
{{- end -}}

{{/* The value `external` with its defaults, as YAML. Empty unless it is enabled. */}}
{{- define "tarn.external" -}}
{{- if (.Values.external).enabled -}}
{{ merge (deepCopy .Values.external) (dict "protocol" "SASL_SSL" "type" "LoadBalancer" "port" 9097) | toYaml }}
{{- end -}}
{{- end -}}

{{/* Whether a client listener authenticates users. */}}
{{- define "tarn.hasSasl" -}}
{{- if print .Values.clientProtocol (include "tarn.external" . | fromYaml).protocol | contains "SASL" }}true{{ end -}}
{{- end -}}

{{- define "tarn.hasAuthorizer" -}}
{{- if or (.Values.acls).enabled (include "tarn.configured" (list . "authorizer.class.name")) }}true{{ end -}}
{{- end -}}

{{/* Whether the console has a login, without which it listens only on loopback. */}}
{{- define "tarn.exposesConsole" -}}
{{- /* It cannot log users in through a standby listener. */ -}}
{{- $canLogIn := or (contains "SASL" .Values.clientProtocol) (not (.Values.external).standbyMirror) -}}
{{- if and (.Values.console).enabled $canLogIn }}{{ include "tarn.hasSasl" . }}{{ end -}}
{{- end -}}

{{/* The scheme and the port of metrics.listener, as YAML. */}}
{{- define "tarn.metrics" -}}
{{- $listener := include "tarn.configured" (list . "metrics.listener") | default "http://:9404" -}}
scheme: {{ ternary "https" "http" (hasPrefix "https:" $listener) }}
port: {{ regexFind "[0-9]+$" $listener | default 9404 }}
{{- end -}}

{{/* The port for the chart's own commands. If clients need credentials, they act as a node. */}}
{{- define "tarn.adminPort" -}}
{{ ternary 9094 9096 (and (eq .Values.clientProtocol "PLAINTEXT") (empty (include "tarn.hasAuthorizer" .)) (empty (include "tarn.configured" (list . "listener.name.clients.standby.mirror")))) }}
{{- end -}}
