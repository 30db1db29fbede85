{{/* The files that the nodes and the hooks read. */}}

{{- define "tarn.voters" -}}
{{- range $index, $host := include "tarn.hosts" . | splitList " " -}}
{{ if $index }},{{ end }}{{ add $index (int $.Values.firstNodeId) }}@{{ $host }}:9095
{{- end -}}
{{- end -}}

{{- define "tarn.listeners" -}}
CLIENTS://:9094,CONTROLLER://:9095,BROKERS://:9096{{ if (.Values.external).enabled }},EXTERNAL://:9097{{ end }}
{{- end -}}

{{- define "tarn.protocols" -}}
{{- $internal := ternary "SSL" "PLAINTEXT" (not (empty .Values.tls.secretName)) -}}
CLIENTS:{{ .Values.clientProtocol }},CONTROLLER:{{ $internal }},BROKERS:{{ $internal }}
{{- with include "tarn.external" . | fromYaml }},EXTERNAL:{{ .protocol }}{{ end -}}
{{- end -}}

{{/* The chart's broker configs that `config` and `env` may override, as YAML. */}}
{{- define "tarn.defaultConfig" -}}
process.roles: broker,controller
controller.quorum.voters: {{ include "tarn.voters" . | quote }}
listeners: {{ include "tarn.listeners" . }}
listener.security.protocol.map: {{ include "tarn.protocols" . }}
controller.listener.names: CONTROLLER
inter.broker.listener.name: BROKERS
log.dirs: /var/lib/tarn/data
metrics.listener: http://:9404
{{- if .Values.tls.secretName }}
ssl.keystore.location: /etc/tarn/tls/{{ .Values.tls.keystore }}
ssl.truststore.location: /etc/tarn/tls/{{ .Values.tls.truststore }}
listener.name.controller.ssl.client.auth: required
listener.name.brokers.ssl.client.auth: required
{{- end }}
{{- if include "tarn.hasSasl" . }}
sasl.enabled.mechanisms: SCRAM-SHA-512
{{- end }}
{{- if .Values.mirrorSecrets }}
config.providers.remote.allowed.paths: /etc/tarn/mirror-secrets
{{- end }}
{{- end -}}

{{/* For each value that is in use, the broker configs that it sets and nothing else may, as YAML. */}}
{{- define "tarn.derivedConfig" -}}
{{- $name := include "tarn.name" . }}
{{- with include "tarn.external" . | fromYaml }}
external:
  listeners: {{ include "tarn.listeners" $ }}
  listener.security.protocol.map: {{ include "tarn.protocols" $ }}
  {{- with .standbyMirror }}
  listener.name.external.standby.mirror: {{ quote . }}
  {{- end }}
  {{- if .tlsSecretName }}
  listener.name.external.ssl.keystore.location: /etc/tarn/external-tls/{{ $.Values.tls.keystore }}
  {{- end }}
{{- end }}
{{- if (.Values.acls).enabled }}
acls:
  authorizer.class.name: org.apache.kafka.metadata.authorizer.StandardAuthorizer
  listener.name.controller.ssl.principal.mapping.rules: DEFAULT
  listener.name.brokers.ssl.principal.mapping.rules: DEFAULT
{{- end }}
{{- if include "tarn.exposesConsole" . }}
{{- $service := printf "%s-console.%s" $name .Release.Namespace }}
{{- $hosts := list (print $name "-console") $service (print $service ".svc") (print $service ".svc." .Values.clusterDomain) }}
console:
  console.listener: {{ ternary "https" "http" (not (empty .Values.tls.secretName)) }}://0.0.0.0:8080
  console.allowed.hosts: {{ concat $hosts (.Values.console.allowedHosts | default list) | join "," | quote }}
{{- else if (.Values.console).enabled }}
console:
  console.listener: http://127.0.0.1:8080
{{- end }}
{{- end -}}

{{/* Helm reads numbers as floats, and would print a large one with an exponent. */}}
{{- define "tarn.propertyValue" -}}
{{ ternary . (toJson .) (kindIs "string" .) | replace "\\" "\\\\" | replace "\n" "\\n" }}
{{- end -}}

{{/* The entries of `config` that may contain a secret, as JSON. A reference alone does not. */}}
{{- define "tarn.secretConfig" -}}
{{- $secrets := dict -}}
{{- range $key, $value := .Values.config -}}
{{- $isSensitive := regexMatch "^[A-Za-z0-9._-]*(password|secret|secret\\.access\\.key|keystore\\.key|jaas\\.config)$" $key -}}
{{- if and $isSensitive (not (regexMatch "^(\\$\\{[^}]*:[^}]*\\})?$" (toString $value))) -}}
{{- $_ := set $secrets $key (include "tarn.propertyValue" $value) -}}
{{- end -}}
{{- end -}}
{{ toJson $secrets }}
{{- end -}}

{{/* What all nodes have in common. start.sh adds the rest. */}}
{{- define "tarn.properties" -}}
{{- $all := include "tarn.defaultConfig" . | fromYaml -}}
{{- range $configs := include "tarn.derivedConfig" . | fromYaml | values | concat (list .Values.config) -}}
{{- range $key, $value := $configs }}{{ $_ := set $all $key $value }}{{ end -}}
{{- end -}}
{{- range include "tarn.secretConfig" . | fromJson | keys }}{{ $_ := unset $all . }}{{ end -}}
{{- range $key, $value := $all }}
{{ $key }}={{ include "tarn.propertyValue" $value }}
{{- end }}
{{- end -}}

{{/* The settings of the scripts that take effect when a node starts. */}}
{{- define "tarn.nodeSettings" -}}
{{- $external := include "tarn.external" . | fromYaml -}}
{{- $metrics := include "tarn.metrics" . | fromYaml -}}
{{- $users := get (.Values.config | default dict) "super.users" | include "tarn.propertyValue" -}}
{{- if (.Values.admin).secretName }}{{ $users = printf "%s;User:%s" $users (.Values.admin.username | default "admin") }}{{ end -}}
NAME={{ include "tarn.name" . }}
DOMAIN={{ include "tarn.domain" . }}
FIRST_NODE_ID={{ int .Values.firstNodeId }}
LISTENERS={{ get (.Values.config | default dict) "listeners" | default (include "tarn.listeners" .) | squote }}
METRICS_SCHEME={{ $metrics.scheme }}
METRICS_PORT={{ $metrics.port }}
EXTERNAL_HOST={{ $external.host | default "" | squote }}
EXTERNAL_TYPE={{ $external.type }}
EXTERNAL_PORT={{ int $external.port }}
RACKS=({{ (.Values.rack).names | join " " }})
RACK_LABEL={{ (.Values.rack).podLabel }}
KEYSTORE=/etc/tarn/tls/{{ .Values.tls.keystore }}
ADD_NODE_PRINCIPAL={{ and .Values.tls.secretName (include "tarn.hasAuthorizer" .) }}
SUPER_USERS={{ $users | replace "'" "'\\''" | squote }}
{{- end -}}

{{/* The entries that the ConfigMaps of the nodes and of the hooks share. */}}
{{- define "tarn.sharedFiles" -}}
common.sh: | {{- .Files.Get "files/common.sh" | trim | nindent 2 }}
settings.sh: |
  {{- include "tarn.nodeSettings" . | nindent 2 }}
  RELEASE_CLUSTER_ID={{ .Values.clusterId }}
  REPLICAS={{ include "tarn.replicas" . }}
  FORMAT_EMPTY_VOLUMES={{ .Values.formatEmptyVolumes }}
admin.properties: |
  {{- if and .Values.tls.secretName (eq (include "tarn.adminPort" .) "9096") }}
  security.protocol=SSL
  ssl.keystore.location=/etc/tarn/tls/{{ .Values.tls.keystore }}
  ssl.truststore.location=/etc/tarn/tls/{{ .Values.tls.truststore }}
  {{- else }}
  security.protocol=PLAINTEXT
  {{- end }}
{{- end -}}
