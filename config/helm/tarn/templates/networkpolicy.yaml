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
    - ports:
        - port: 9094
        - port: {{ (include "tarn.metrics" . | fromYaml).port }}
        {{- if (.Values.external).enabled }}
        - port: 9097
        {{- end }}
        {{- if include "tarn.exposesConsole" . }}
        - port: 8080
        {{- end }}
    - ports: [{port: 9095}, {port: 9096}]
      from:
        - podSelector:
            matchLabels: {{- include "tarn.selector" . | nindent 14 }}
    - ports: [{port: 9096}]
      from:
        - podSelector:
            matchLabels: {{- include "tarn.hookSelector" . | nindent 14 }}
{{- end }}
