{{- /* A checksum that changes if an upgrade restarts the nodes. */}}
{{- define "tarn.podTemplate" -}}
{{ (include (print .Template.BasePath "/statefulset.yaml") . | fromYaml).spec.template | toJson | sha256sum }}
{{- end }}

{{- /* Takes a dict of root, script, events, weight and retries. A Job that runs files/SCRIPT.sh. */}}
{{- define "tarn.job" -}}
{{- $name := include "tarn.name" .root }}
{{- $values := .root.Values }}
{{- $configures := eq .script "configure" }}
{{- $admin := and $configures ($values.admin).secretName }}
{{- $mirrors := and $configures $values.mirrors }}
{{- $port := include "tarn.adminPort" .root -}}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ .script }}
  labels: {{- include "tarn.labels" .root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ .events }}
    helm.sh/hook-weight: {{ quote .weight }}
spec:
  backoffLimit: {{ .retries }}
  ttlSecondsAfterFinished: 86400
  template:
    metadata:
      labels: {{- include "tarn.hookSelector" .root | nindent 8 }}
        {{- with $values.podLabels }}{{ toYaml . | nindent 8 }}{{ end }}
    spec:
      {{- include "tarn.podSpec" .root | nindent 6 }}
      {{- /* An account that the chart creates may not exist before the upgrade. */}}
      {{- if and ($values.serviceAccount).name (not $values.serviceAccount.create) }}
      serviceAccountName: {{ quote $values.serviceAccount.name }}
      {{- end }}
      restartPolicy: Never
      containers:
        - name: {{ .script }}
          {{- include "tarn.container" .root | nindent 10 }}
          command: [bash, /etc/tarn/hooks/{{ .script }}.sh]
          env:
            - name: TARN_BOOTSTRAP_SERVER
              value: {{ include "tarn.hosts" .root | replace " " (printf ":%s," $port) }}:{{ $port }}
            - name: TARN_COMMAND_CONFIG
              value: /etc/tarn/hooks/admin.properties
            - name: THROTTLE
              value: {{ $values.reassignmentThrottle | default "" | quote }}
            {{- if $admin }}
            - name: ADMIN_USER
              value: {{ $values.admin.username | default "admin" | quote }}
            - name: ADMIN_PASSWORD_FILE
              value: /etc/tarn/admin/{{ $values.admin.passwordKey | default "password" }}
            {{- end }}
            {{- include "tarn.formedVariable" (list .root "CLUSTER_ID") | nindent 12 }}
            {{- include "tarn.formedVariable" (list .root "REPLICAS") | nindent 12 }}
            {{- include "tarn.formedVariable" (list .root "POD_TEMPLATE") | nindent 12 }}
            - name: POD_TEMPLATE
              value: {{ include "tarn.podTemplate" .root | quote }}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {cpu: "1", memory: 512Mi}
          volumeMounts:
            - {name: hooks, mountPath: /etc/tarn/hooks, readOnly: true}
            {{- if $values.tls.secretName }}
            - {name: tls, mountPath: /etc/tarn/tls, readOnly: true}
            {{- end }}
            {{- if $admin }}
            - {name: admin, mountPath: /etc/tarn/admin, readOnly: true}
            {{- end }}
            {{- if $mirrors }}
            - {name: values, mountPath: /etc/tarn/values, readOnly: true}
            {{- end }}
            {{- if $configures }}{{ include "tarn.mirrorMounts" .root | indent 12 }}{{ end }}
      volumes:
        - {name: hooks, configMap: {name: {{ $name }}-hooks}}
        {{- with $values.tls.secretName }}
        - {name: tls, secret: {secretName: {{ quote . }}}}
        {{- end }}
        {{- with $admin }}
        - {name: admin, secret: {secretName: {{ quote . }}}}
        {{- end }}
        {{- if $mirrors }}
        - {name: values, secret: {secretName: {{ $name }}-values}}
        {{- end }}
        {{- if $configures }}{{ include "tarn.mirrorVolumes" .root | indent 8 }}{{ end }}
{{- end }}

{{- $before := "pre-upgrade,pre-rollback" }}
{{- $after := "post-install,post-upgrade,post-rollback" }}
# The hooks have their own files, because those of the nodes are still the old ones before an upgrade.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tarn.name" . }}-hooks
  labels: {{- include "tarn.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $before }},{{ $after }}
    helm.sh/hook-weight: "0"
data:
  {{- include "tarn.sharedFiles" . | nindent 2 }}
  {{- range list "brokers.sh" "drain.sh" "settle.sh" "configure.sh" }}
  {{ . }}: | {{- $.Files.Get (print "files/" .) | trim | nindent 4 }}
  {{- end }}
---
{{ include "tarn.job" (dict "root" . "script" "drain" "events" $before "weight" 1 "retries" 0) }}
---
{{ include "tarn.job" (dict "root" . "script" "settle" "events" $after "weight" 1 "retries" 3) }}
---
# Exists once the Job above has succeeded. Like the volumes, it outlives the release.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tarn.name" . }}-formed
  labels: {{- include "tarn.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $after }}
    helm.sh/hook-weight: "2"
data:
  CLUSTER_ID: {{ quote .Values.clusterId }}
  REPLICAS: {{ include "tarn.replicas" . | quote }}
  POD_TEMPLATE: {{ include "tarn.podTemplate" . | quote }}
{{- if or (.Values.admin).secretName .Values.mirrors }}
---
{{ include "tarn.job" (dict "root" . "script" "configure" "events" $after "weight" 3 "retries" 3) }}
{{- end }}
