{{/* What the pods of the nodes and of the hooks have in common. */}}

{{- define "tarn.podSpec" -}}
automountServiceAccountToken: false
# A Service named "kafka" would otherwise add KAFKA_* variables.
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
nodeSelector: {{ toJson .Values.nodeSelector }}
tolerations: {{ toJson .Values.tolerations }}
{{- end -}}

{{- define "tarn.container" -}}
image: {{ include "tarn.image" . | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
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
