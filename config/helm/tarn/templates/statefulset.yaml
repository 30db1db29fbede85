{{- $name := include "tarn.name" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "tarn.labels" . | nindent 4 }}
spec:
  # The pods are the voters of a static quorum, so their number cannot change.
  replicas: 3
  serviceName: {{ $name }}-nodes
  # No node becomes ready without a second one. Updates still replace one pod at a time.
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector:
    matchLabels: {{- include "tarn.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "tarn.labels" . | nindent 8 }}
      annotations:
        checksum/config: {{ include "tarn.properties" . | sha256sum | quote }}
        {{- if not .Values.podMonitor.enabled }}
        prometheus.io/scrape: "true"
        prometheus.io/port: "9404"
        {{- end }}
        {{- with .Values.podAnnotations }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      automountServiceAccountToken: false
      # A Service named "kafka" would otherwise add KAFKA_* variables.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ add .Values.catchUpTimeoutSeconds 75 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      imagePullSecrets: {{ toJson .Values.image.pullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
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
          image: "{{ .Values.image.repository }}:{{ .Values.image.tag | default .Chart.AppVersion }}"
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          command: [tarn, server, --config, /etc/tarn/config/server.properties, --from-env]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: KAFKA_NODE_ID
              valueFrom:
                fieldRef: {fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']"}
            {{- $host := printf "$(POD_NAME).%s" (include "tarn.domain" .) }}
            - name: KAFKA_ADVERTISED_LISTENERS
              value: CLIENTS://{{ $host }}:9094,CONTROLLER://{{ $host }}:9095,BROKERS://{{ $host }}:9096
            - name: CLUSTER_ID
              valueFrom:
                configMapKeyRef: {name: {{ $name }}-format, key: CLUSTER_ID}
            - name: TARN_BOOTSTRAP_SERVER
              value: {{ $host }}:9094
            {{- with .Values.env }}{{ toYaml . | nindent 12 }}{{ end }}
          ports:
            - {name: clients, containerPort: 9094}
            - {name: controller, containerPort: 9095}
            - {name: brokers, containerPort: 9096}
            - {name: metrics, containerPort: 9404}
          # /healthz responds during log recovery too, so no startup probe is needed.
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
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
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/tarn}
            - {name: config, mountPath: /etc/tarn/config, readOnly: true}
            {{- if .Values.tls.secretName }}
            - {name: tls, mountPath: /etc/tarn/tls, readOnly: true}
            {{- end }}
            {{- range $index, $secret := .Values.mirrorSecrets }}
            - {name: mirror-{{ $index }}, mountPath: /etc/tarn/mirror-secrets/{{ $secret }}, readOnly: true}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ $name }}}
        {{- with .Values.tls.secretName }}
        - name: tls
          secret: {secretName: {{ quote . }}}
        {{- end }}
        {{- range $index, $secret := .Values.mirrorSecrets }}
        - name: mirror-{{ $index }}
          secret: {secretName: {{ quote $secret }}}
        {{- end }}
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
