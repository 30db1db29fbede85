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

{{/* The host names of the three nodes, separated by spaces. */}}
{{- define "tarn.hosts" -}}
{{- range $id := until 3 }}{{ if $id }} {{ end }}{{ include "tarn.name" $ }}-{{ $id }}.{{ include "tarn.domain" $ }}{{ end -}}
{{- end -}}

{{/* What all nodes have in common. The rest is in the container's variables. */}}
{{- define "tarn.properties" -}}
{{- $voters := list -}}
{{- range $id, $host := include "tarn.hosts" . | splitList " " -}}
{{- $voters = append $voters (printf "%d@%s:9095" $id $host) -}}
{{- end -}}
{{- if and (contains "SSL" .Values.clientProtocol) (not .Values.tls.secretName) -}}
{{- fail "this clientProtocol needs tls.secretName" -}}
{{- end -}}
{{- $internal := ternary "SSL" "PLAINTEXT" (not (empty .Values.tls.secretName)) -}}
process.roles=broker,controller
controller.quorum.voters={{ join "," $voters }}
listeners=CLIENTS://:9094,CONTROLLER://:9095,BROKERS://:9096
listener.security.protocol.map=CLIENTS:{{ .Values.clientProtocol }},CONTROLLER:{{ $internal }},BROKERS:{{ $internal }}
controller.listener.names=CONTROLLER
inter.broker.listener.name=BROKERS
log.dirs=/var/lib/tarn/data
metrics.listener=http://:9404
{{- if .Values.tls.secretName }}
ssl.keystore.location=/etc/tarn/tls/{{ .Values.tls.keystore }}
ssl.truststore.location=/etc/tarn/tls/{{ .Values.tls.truststore }}
listener.name.controller.ssl.client.auth=required
listener.name.brokers.ssl.client.auth=required
{{- end }}
{{- if .Values.mirrorSecrets }}
config.providers.remote.allowed.paths=/etc/tarn/mirror-secrets
{{- end }}
{{- range $name, $value := .Values.config }}
{{- /* Helm reads numbers as floats, and would print a large one with an exponent. */}}
{{ $name }}={{ ternary $value (toJson $value) (kindIs "string" $value) | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- end }}
{{- end -}}
