# Required: the output of `tarn storage random-uuid`. It must never change.
clusterId: ""

# Whether a node formats an empty volume. Set this to false once the cluster has formed: two empty
# nodes would be a majority that knows nothing of the data. Changing it restarts no pod.
formatEmptyVolumes: true

image:
  # Required: where you pushed the image of config/docker/Dockerfile.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Broker configs. They override those of the chart. Do not put secrets here; see `env`.
config:
  auto.create.topics.enable: false
  default.replication.factor: 3
  min.insync.replicas: 2

# Further variables of the container, in Kubernetes' format. Use valueFrom.secretKeyRef for a
# KAFKA_* variable, or for one that `config` refers to as ${env:NAME}.
env: []

# Names of Secrets that mirrors may refer to, as ${directory:/etc/tarn/mirror-secrets/NAME:KEY}.
mirrorSecrets: []

tls:
  # A Secret with a certificate for server and client use that covers
  # *.NAME-nodes.NAMESPACE.svc.CLUSTER_DOMAIN and the name of the client Service. With it, the nodes
  # use mutual TLS and accept every certificate of its CA. Decide this before the first install.
  secretName: ""
  # Its entries: key and certificate in one PEM file, and the CA. Renewals need no restart.
  keystore: tls-combined.pem
  truststore: ca.crt

# PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL. The listener is named CLIENTS.
clientProtocol: PLAINTEXT

# Kubernetes does not allow changing these after the first install.
storage:
  size: 100Gi
  className: ""

# The memory budgets follow the limit, which also covers the page cache.
resources:
  requests:
    cpu: "1"
    memory: 2Gi
  limits:
    memory: 2Gi

# How long a pod delays its shutdown while another node is still catching up.
catchUpTimeoutSeconds: 300

antiAffinity:
  # If false, pods are spread where possible but may share a topology domain.
  required: true
  topologyKey: kubernetes.io/hostname

networkPolicy:
  # Admits only the cluster's own pods to the replication and controller ports.
  enabled: true

podMonitor:
  # Needs the Prometheus Operator. Without it, the pods have prometheus.io annotations.
  enabled: false
  labels: {}

clusterDomain: cluster.local
podAnnotations: {}
nodeSelector: {}
tolerations: []
