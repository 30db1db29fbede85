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
      {{- if eq (include "tarn.metrics" . | fromYaml).scheme "https" }}
      scheme: https
      {{- with .Values.tls.secretName }}
      tlsConfig:
        # Pods are scraped by address, and share one certificate.
        serverName: {{ include "tarn.hosts" $ | splitList " " | first }}
        ca:
          secret: {name: {{ quote . }}, key: {{ quote $.Values.tls.truststore }}}
      {{- end }}
      {{- end }}
      relabelings:
        # The alert rules expect one job per cluster, with a name that starts with "tarn".
        - targetLabel: job
          replacement: tarn-{{ .Release.Namespace }}-{{ .Release.Name }}
{{- end }}
