apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tarn.name" . }}
  labels: {{- include "tarn.labels" . | nindent 4 }}
data:
  server.properties: | {{- include "tarn.properties" . | trim | nindent 4 }}
  start.sh: | {{- .Files.Get "files/start.sh" | trim | nindent 4 }}
  await-replicas.sh: | {{- .Files.Get "files/await-replicas.sh" | trim | nindent 4 }}
  {{- include "tarn.sharedFiles" . | nindent 2 }}
---
# Separate from the pod template, so that a change restarts no pod.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tarn.name" . }}-format
  labels: {{- include "tarn.labels" . | nindent 4 }}
data:
  CLUSTER_ID: {{ ternary .Values.clusterId "" (eq (toString .Values.formatEmptyVolumes) "true") | quote }}
