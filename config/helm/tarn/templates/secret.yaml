{{- $configs := include "tarn.secretConfig" . | fromJson }}
{{- if or $configs .Values.mirrors }}
# The values that may contain credentials.
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "tarn.name" . }}-values
  labels: {{- include "tarn.labels" . | nindent 4 }}
data:
  {{- range $key, $value := $configs }}
  {{ $key }}: {{ b64enc $value | quote }}
  {{- end }}
  {{- with .Values.mirrors }}
  mirrors.yaml: {{ dict "mirrors" . | toYaml | printf "%s\n" | b64enc | quote }}
  {{- end }}
{{- end }}
