{{/* What the pods of the nodes and of the hooks have in common. */}}

{{/* Takes (list YAML OVERRIDES). The fields of both, as JSON. */}}
{{- define "tarn.overridden" -}}
{{- $fields := first . | fromYaml -}}
{{- range $key, $value := last . }}{{ $_ := set $fields $key $value }}{{ end -}}
{{ toJson $fields }}
{{- end -}}

{{- define "tarn.podSecurity" -}}
runAsNonRoot: true
{{- if ne (toString .Values.userId) "auto" }}
{{- range list "runAsUser" "runAsGroup" "fsGroup" }}
{{ . }}: {{ $.Values.userId | default 10001 | int }}
{{- end }}
{{- end }}
fsGroupChangePolicy: OnRootMismatch
seccompProfile: {type: RuntimeDefault}
{{- end -}}

{{- define "tarn.containerSecurity" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
{{- end -}}

{{- define "tarn.podSpec" -}}
automountServiceAccountToken: false
# A Service named "kafka" would otherwise add KAFKA_* variables.
enableServiceLinks: false
securityContext: {{ include "tarn.overridden" (list (include "tarn.podSecurity" .) .Values.podSecurityContext) }}
{{- with .Values.priorityClassName }}
priorityClassName: {{ quote . }}
{{- end }}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end -}}

{{- define "tarn.container" -}}
image: {{ include "tarn.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext: {{ include "tarn.overridden" (list (include "tarn.containerSecurity" .) .Values.containerSecurityContext) }}
{{- end -}}

{{/* Takes (list $ KEY). A variable with an entry of the ConfigMap that the hooks leave. */}}
{{- define "tarn.formedVariable" -}}
- name: FORMED_{{ last . }}
  valueFrom:
    configMapKeyRef: {name: {{ include "tarn.name" (first .) }}-formed, key: {{ last . }}, optional: true}
{{- end -}}

{{/* The labels that admit a hook's pod to the nodes. They must not match tarn.selector. */}}
{{- define "tarn.hookSelector" -}}
app.kubernetes.io/name: tarn-hook
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* The volumes of mirrorSecrets, and their mounts. */}}
{{- define "tarn.mirrorVolumes" -}}
{{- range $index, $secret := .Values.mirrorSecrets }}
- {name: mirror-{{ $index }}, secret: {secretName: {{ quote $secret }}}}
{{- end }}
{{- end -}}

{{- define "tarn.mirrorMounts" -}}
{{- range $index, $secret := .Values.mirrorSecrets }}
- {name: mirror-{{ $index }}, mountPath: /etc/tarn/mirror-secrets/{{ $secret }}, readOnly: true}
{{- end }}
{{- end -}}
