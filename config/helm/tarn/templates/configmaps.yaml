apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tarn.name" . }}
  labels: {{- include "tarn.labels" . | nindent 4 }}
data:
  server.properties: | {{- include "tarn.properties" . | nindent 4 }}
  await-replicas.sh: | {{- .Files.Get "files/await-replicas.sh" | trim | nindent 4 }}
---
# Separate from the pod template, so that a change restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tarn.name" . }}-format
  labels: {{- include "tarn.labels" . | nindent 4 }}
data:
  CLUSTER_ID: {{ ternary .Values.clusterId "" .Values.formatEmptyVolumes | quote }}
