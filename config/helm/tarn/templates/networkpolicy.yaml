{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "tarn.name" . }}
  labels: {{- include "tarn.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "tarn.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 9094}, {port: 9404}]
    - ports: [{port: 9095}, {port: 9096}]
      from:
        - podSelector:
            matchLabels: {{- include "tarn.selector" . | nindent 14 }}
{{- end }}
