{{- /* The chart's variables of a node. One of the same name in `env` replaces it. */}}
{{- define "tarn.nodeVariables" -}}
{{- $host := printf "$(POD_NAME).%s" (include "tarn.domain" .) -}}
- name: POD_NAME
  valueFrom:
    fieldRef: {fieldPath: metadata.name}
{{- if not .Values.firstNodeId }}
- name: KAFKA_NODE_ID
  valueFrom:
    fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
{{- end }}
{{- with (.Values.rack).podLabel }}
- name: KAFKA_BROKER_RACK
  valueFrom:
    fieldRef: {fieldPath: "metadata.labels['{{ . }}']"}
{{- end }}
- name: KAFKA_ADVERTISED_LISTENERS
  value: CLIENTS://{{ $host }}:9094,CONTROLLER://{{ $host }}:9095,BROKERS://{{ $host }}:9096
- name: CLUSTER_ID
  valueFrom:
    configMapKeyRef: {name: {{ include "tarn.name" . }}-format, key: CLUSTER_ID}
{{ include "tarn.formedVariable" (list . "CLUSTER_ID") }}
- name: TARN_BOOTSTRAP_SERVER
  value: {{ $host }}:{{ ternary (include "tarn.adminPort" .) 9094 (empty (include "tarn.env" (list . "TARN_COMMAND_CONFIG"))) }}
- name: TARN_COMMAND_CONFIG
  value: /etc/tarn/config/admin.properties
{{- range $key, $_ := include "tarn.secretConfig" . | fromJson }}
- name: {{ include "tarn.variable" $key }}
  valueFrom:
    secretKeyRef: {name: {{ include "tarn.name" $ }}-values, key: {{ $key }}}
{{- end }}
{{- end }}

{{- $name := include "tarn.name" . }}
{{- $metrics := include "tarn.metrics" . | fromYaml }}
{{- $external := include "tarn.external" . | fromYaml }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "tarn.labels" . | nindent 4 }}
spec:
  replicas: {{ include "tarn.replicas" . }}
  serviceName: {{ $name }}-nodes
  # No node becomes ready without a second one. An update replaces one pod at a time, but also
  # while an earlier one is down, which drain.sh and await-replicas.sh guard against.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "tarn.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "tarn.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
      annotations:
        checksum/config: {{ print (include "tarn.properties" .) (include "tarn.nodeSettings" .) | sha256sum | quote }}
        {{- with include "tarn.secretConfig" . | fromJson }}
        checksum/secrets: {{ print $.Values.clusterId (toJson .) | sha256sum | quote }}
        {{- end }}
        {{- if not .Values.podMonitor.enabled }}
        prometheus.io/scrape: "true"
        prometheus.io/port: {{ quote $metrics.port }}
        prometheus.io/scheme: {{ $metrics.scheme }}
        {{- end }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "tarn.podSpec" . | nindent 6 }}
      {{- with (.Values.serviceAccount).name | default (ternary $name "" (not (empty (.Values.serviceAccount).create))) }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      terminationGracePeriodSeconds: {{ add .Values.catchUpTimeoutSeconds 75 }}
      affinity:
        podAntiAffinity:
          {{- $selector := dict "matchLabels" (include "tarn.selector" . | fromYaml) }}
          {{- $term := dict "topologyKey" .Values.antiAffinity.topologyKey "labelSelector" $selector }}
          {{- if .Values.antiAffinity.required }}
          requiredDuringSchedulingIgnoredDuringExecution: {{- list $term | toYaml | nindent 12 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {{- toYaml $term | nindent 16 }}
          {{- end }}
      containers:
        - name: tarn
          {{- include "tarn.container" . | nindent 10 }}
          command: [bash, /etc/tarn/config/start.sh]
          env:
            {{- range include "tarn.nodeVariables" . | fromYamlArray }}
            {{- if not (include "tarn.env" (list $ .name)) }}{{ list . | toYaml | nindent 12 }}{{ end }}
            {{- end }}
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: clients, containerPort: 9094}
            - {name: controller, containerPort: 9095}
            - {name: brokers, containerPort: 9096}
            - {name: metrics, containerPort: {{ $metrics.port }}}
            {{- if $external }}
            - {name: external, containerPort: 9097}
            {{- end }}
            {{- if include "tarn.exposesConsole" . }}
            - {name: console, containerPort: 8080}
            {{- end }}
          # /healthz responds during log recovery too, so no startup probe is needed.
          livenessProbe:
            httpGet: {path: /healthz, port: metrics, scheme: {{ upper $metrics.scheme }}}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics, scheme: {{ upper $metrics.scheme }}}
            periodSeconds: 5
            timeoutSeconds: 5
          lifecycle:
            preStop:
              exec:
                command:
                  - bash
                  - /etc/tarn/config/await-replicas.sh
                  - {{ int .Values.catchUpTimeoutSeconds | quote }}
                  {{- include "tarn.hosts" . | splitList " " | toYaml | nindent 18 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/tarn}
            - {name: config, mountPath: /etc/tarn/config, readOnly: true}
            {{- if .Values.tls.secretName }}
            - {name: tls, mountPath: /etc/tarn/tls, readOnly: true}
            {{- end }}
            {{- if $external.tlsSecretName }}
            - {name: external-tls, mountPath: /etc/tarn/external-tls, readOnly: true}
            {{- end }}
            {{- include "tarn.mirrorMounts" . | indent 12 }}
            {{- with .Values.extraVolumeMounts }}{{ toYaml . | nindent 12 }}{{ end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        {{- with .Values.tls.secretName }}
        - name: tls
          secret: {secretName: {{ quote . }}}
        {{- end }}
        {{- with $external.tlsSecretName }}
        - name: external-tls
          secret: {secretName: {{ quote . }}}
        {{- end }}
        {{- include "tarn.mirrorVolumes" . | indent 8 }}
        {{- with .Values.extraVolumes }}{{ toYaml . | nindent 8 }}{{ end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
