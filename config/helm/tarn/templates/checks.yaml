{{- /* The rules between values. values.schema.json has those for single values. */ -}}
{{- $external := include "tarn.external" . | fromYaml -}}

{{- if and (contains "SSL" .Values.clientProtocol) (not .Values.tls.secretName) -}}
  {{- fail "this clientProtocol needs tls.secretName" -}}
{{- end -}}

{{- with $external -}}
  {{- if and (contains "SSL" .protocol) (not $.Values.tls.secretName) (not .tlsSecretName) -}}
    {{- fail "this external.protocol needs tls.secretName or external.tlsSecretName" -}}
  {{- end -}}
  {{- if not .host -}}
    {{- fail "external.enabled needs external.host" -}}
  {{- end -}}
  {{- if and (ne .type "NodePort") (not (contains "{index}" .host)) -}}
    {{- fail "external.host must contain {index}, because each pod needs an address of its own" -}}
  {{- end -}}
  {{- if and (eq .type "NodePort") (eq (int .port) 9097) -}}
    {{- fail "with NodePort, set external.port to the first of replicas + 1 free node ports" -}}
  {{- end -}}
  {{- if and .sourceRanges (ne .type "LoadBalancer") -}}
    {{- fail "external.sourceRanges needs external.type LoadBalancer" -}}
  {{- end -}}
{{- end -}}

{{- with (.Values.external).standbyMirror -}}
  {{- if not $external -}}
    {{- fail "external.standbyMirror needs external.enabled" -}}
  {{- else if and $.Values.mirrors (not (hasKey $.Values.mirrors .)) -}}
    {{- fail (printf "external.standbyMirror is %s, which is not in mirrors" .) -}}
  {{- end -}}
{{- end -}}

{{- if and (.Values.rack).names (.Values.rack).podLabel -}}
  {{- fail "set only one of rack.names and rack.podLabel" -}}
{{- end -}}

{{- if and (.Values.admin).secretName (not (include "tarn.hasSasl" .)) -}}
  {{- fail "admin.secretName needs SASL in clientProtocol or external.protocol" -}}
{{- end -}}

{{- /* Without TLS the nodes are anonymous, unless the user has secured their listeners. */ -}}
{{- if and (include "tarn.hasAuthorizer" .) (not .Values.tls.secretName) -}}
  {{- $admitted := include "tarn.configured" (list . "super.users") | regexMatch "User:ANONYMOUS|valueFrom|\\$[{(]" -}}
  {{- $secured := include "tarn.configured" (list . "listener.security.protocol.map") -}}
  {{- if or (.Values.acls).enabled (not (or $admitted $secured)) -}}
    {{- fail "an authorizer needs tls.secretName, because the nodes identify themselves with that certificate" -}}
  {{- end -}}
{{- end -}}

{{- /* No config is silently overridden. */ -}}
{{- $owners := dict -}}
{{- range $value, $configs := include "tarn.derivedConfig" . | fromYaml -}}
  {{- range $key, $_ := $configs }}{{ $_ := set $owners $key (print $value ".enabled") }}{{ end -}}
{{- end -}}
{{- if or (.Values.rack).names (.Values.rack).podLabel }}{{ $_ := set $owners "broker.rack" "rack" }}{{ end -}}
{{- if .Values.firstNodeId -}}
  {{- range list "node.id" "controller.quorum.voters" }}{{ $_ := set $owners . "firstNodeId" }}{{ end -}}
{{- end -}}
{{- if ne (include "tarn.replicas" .) "3" }}{{ $_ := set $owners "process.roles" "replicas" }}{{ end -}}
{{- range $key, $owner := $owners -}}
  {{- if include "tarn.configured" (list $ $key) -}}
    {{- fail (printf "%s sets %s; remove that from config and env" $owner $key) -}}
  {{- end -}}
{{- end -}}
{{- $perPod := dict "node.id" "firstNodeId" "broker.id" "firstNodeId" "advertised.listeners" "external" -}}
{{- $inValuesYaml := list "auto.create.topics.enable" "default.replication.factor" "min.insync.replicas" -}}
{{- range $key, $_ := .Values.config -}}
  {{- $variable := include "tarn.variable" $key -}}
  {{- if hasKey $perPod $key -}}
    {{- fail (printf "config cannot set %s, which differs between pods; use %s" $key (get $perPod $key)) -}}
  {{- else if and (include "tarn.env" (list $ $variable)) (not (has $key $inValuesYaml)) -}}
    {{- fail (printf "%s in env would override %s in config; remove one" $variable $key) -}}
  {{- end -}}
{{- end -}}

{{- /* The kubelet must be able to probe metrics.listener. */ -}}
{{- if hasKey (.Values.config | default dict) "metrics.listener" -}}
  {{- if not (get .Values.config "metrics.listener" | toString | regexMatch "^https?://(0\\.0\\.0\\.0|\\[::\\]|\\$\\{.*\\})?:[0-9]+$") -}}
    {{- fail "the probes need a metrics.listener on all interfaces, such as https://:9404" -}}
  {{- end -}}
{{- end -}}
{{- if eq (include "tarn.metrics" . | fromYaml).scheme "https" -}}
  {{- $own := include "tarn.configured" (list . "listener.name.metrics.ssl.client.auth") -}}
  {{- if eq ($own | default (include "tarn.configured" (list . "ssl.client.auth"))) "required" -}}
    {{- fail "the probes have no certificate; set listener.name.metrics.ssl.client.auth to none" -}}
  {{- end -}}
{{- end -}}

{{- range $label, $_ := .Values.podLabels -}}
  {{- if hasKey (include "tarn.labels" $ | fromYaml) $label -}}
    {{- fail (printf "podLabels cannot set %s, which the chart sets" $label) -}}
  {{- end -}}
{{- end -}}

{{- range .Values.extraVolumes -}}
  {{- if regexMatch "^(data|config|tls|external-tls|mirror-[0-9]+)$" .name -}}
    {{- fail (printf "extraVolumes cannot use the name %s, which the chart uses" .name) -}}
  {{- end -}}
{{- end -}}

{{- /* The volumes belong to their node IDs. */ -}}
{{- with lookup "v1" "ConfigMap" .Release.Namespace (include "tarn.name" .) -}}
  {{- $installed := get .data "settings.sh" | regexFind "FIRST_NODE_ID=[0-9]+" | trimPrefix "FIRST_NODE_ID=" | atoi -}}
  {{- if ne $installed (int $.Values.firstNodeId) -}}
    {{- fail (printf "firstNodeId cannot change after the install; it was %d" $installed) -}}
  {{- end -}}
{{- end -}}
