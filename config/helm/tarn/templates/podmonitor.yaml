{{- if .Values.podMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "tarn.name" . }}
  labels: {{- merge (include "tarn.labels" . | fromYaml) .Values.podMonitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "tarn.selector" . | nindent 6 }}
  podMetricsEndpoints:
    - port: metrics
      interval: 15s
      relabelings:
        # The alert rules expect one job per cluster, with a name that starts with "tarn".
        - targetLabel: job
          replacement: tarn-{{ .Release.Namespace }}-{{ .Release.Name }}
{{- end }}
