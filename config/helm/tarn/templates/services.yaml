# The bootstrap address of clients.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tarn.name" . }}
  labels: {{- include "tarn.labels" . | nindent 4 }}
spec:
  selector: {{- include "tarn.selector" . | nindent 4 }}
  ports:
    - {name: clients, port: 9094, targetPort: clients}
---
# Gives each pod its DNS name. The nodes must reach each other before they can become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tarn.name" . }}-nodes
  labels: {{- include "tarn.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "tarn.selector" . | nindent 4 }}
  ports:
    - {name: clients, port: 9094, targetPort: clients}
    - {name: controller, port: 9095, targetPort: controller}
    - {name: brokers, port: 9096, targetPort: brokers}
{{- if include "tarn.exposesConsole" . }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "tarn.name" . }}-console
  labels: {{- include "tarn.labels" . | nindent 4 }}
spec:
  # A session exists on one node only.
  sessionAffinity: ClientIP
  selector: {{- include "tarn.selector" . | nindent 4 }}
  ports:
    - {name: console, port: 8080, targetPort: console}
{{- end }}
