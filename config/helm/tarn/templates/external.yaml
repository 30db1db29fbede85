{{- /* The Services of the external listener: one to bootstrap from, then one for each pod. */}}
{{- $name := include "tarn.name" . }}
{{- with $external := include "tarn.external" . | fromYaml }}
{{- range $position, $index := include "tarn.replicas" $ | atoi | until | toStrings | concat (list "bootstrap") }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-ext{{ if $position }}-{{ $index }}{{ end }}
  labels: {{- include "tarn.labels" $ | nindent 4 }}
  annotations: {{ $external.annotations | default dict | toJson | replace "{index}" $index }}
spec:
  type: {{ $external.type }}
  {{- with $external.sourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector:
    {{- include "tarn.selector" $ | nindent 4 }}
  {{- if $position }}
    statefulset.kubernetes.io/pod-name: {{ $name }}-{{ $index }}
  # A broker leads partitions before a probe finds it ready, and while it hands them over.
  publishNotReadyAddresses: true
  {{- end }}
  ports:
    - name: external
      port: {{ int $external.port }}
      targetPort: external
      {{- if eq $external.type "NodePort" }}
      nodePort: {{ add $external.port $position }}
      {{- end }}
{{- end }}
{{- end }}
