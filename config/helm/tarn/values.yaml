# Required: the output of `tarn storage random-uuid`. It must never change.
clusterId: ""

# The number of nodes. The first three are also the controllers. An upgrade that changes it moves
# partitions to the new nodes, or off those that leave.
replicas: 3

# The node ID of pod 0; the others count up from it. Choose IDs that the source's brokers do not
# have. It must never change.
firstNodeId: 0

# Whether one of the first three nodes formats an empty volume. With auto, it does so in a new
# cluster, and later only while both others are ready. Avoid true: two empty nodes would be a
# majority that knows nothing of the data. Changing it restarts no pod.
formatEmptyVolumes: auto

image:
  # Required: where you pushed the image of config/docker/Dockerfile.
  repository: ""
  # The default is the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Broker configs. They override the chart's defaults, and a conflict with another value fails the
# install. Passwords and keys go to a Secret; to keep them out of your values too, see `env`.
# Helm rounds a number of 2^53 or more, so write such a number in quotes, here and in `mirrors`.
config:
  auto.create.topics.enable: false
  default.replication.factor: 3
  min.insync.replicas: 2

# Further variables of the container, in Kubernetes' format. Use valueFrom.secretKeyRef for a
# KAFKA_* variable, or for one that `config` refers to as ${env:NAME}.
env: []

# Names of Secrets that mirrors may refer to, as ${directory:/etc/tarn/mirror-secrets/NAME:KEY}.
mirrorSecrets: []

# Mirrors by name, in the format of `tarn mirror apply`, which runs after each install and upgrade.
#   prod: {source: "kafka.example.com:9092", topics: [orders]}
mirrors: {}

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

# A listener named EXTERNAL for clients outside Kubernetes, with one Service for each pod and one
# to bootstrap from.
external:
  enabled: false
  protocol: SASL_SSL
  # LoadBalancer, NodePort, or ClusterIP for a proxy of your own.
  type: LoadBalancer
  # The name under which clients reach a pod, such as "dr-{index}.example.com".
  host: ""
  # With NodePort, this is the bootstrap port, and pod N has this port + 1 + N.
  port: 9097
  # Annotations of the Services. {index} is replaced by the pod's index, or by "bootstrap".
  annotations: {}
  # The CIDR ranges that a load balancer admits. The default is all.
  sourceRanges: []
  # A Secret whose entry tls.keystore covers these names. The default is tls.secretName.
  tlsSecretName: ""
  # Refuses connections until all topics of this mirror have failed over. The pods stay ready.
  standbyMirror: ""

# The first SCRAM-SHA-512 user, who is also a super user. Each upgrade sets the password again.
admin:
  secretName: ""
  passwordKey: password
  username: admin

acls:
  # Enables the authorizer, and needs tls.secretName. The super users are the nodes, the admin and
  # those of super.users in `config`.
  enabled: false

console:
  # With SASL on a client listener, it has a login and a Service. Otherwise it listens on loopback,
  # for `kubectl port-forward`. The port is 8080.
  enabled: false
  # Further names under which it is opened, such as that of an Ingress.
  allowedHosts: []

# broker.rack. Set at most one of these.
rack:
  # A label of the pod, such as topology.kubernetes.io/zone.
  podLabel: ""
  # Racks that the pods get in turn. They do not affect where a pod is scheduled.
  names: []

serviceAccount:
  create: false
  # The default is the release's name if it is created, and otherwise the namespace's default.
  name: ""
  # Of the account that is created, for example for an IAM role that reads from Amazon MSK.
  annotations: {}

# The limit for moving partitions when `replicas` changes, in bytes per second and broker, such as
# 50MB or unlimited. The default is 100MB.
reassignmentThrottle: ""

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

# How long a pod delays its shutdown while another node is still catching up, or while the quorum
# needs it because another controller is down.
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

# The user, the group and the owner of the volumes. With auto, the platform assigns them, as
# OpenShift requires.
userId: 10001

# Fields that replace or add to those of the chart's security contexts, for nodes and hooks.
podSecurityContext: {}
containerSecurityContext: {}

# Further volumes of the nodes and their mounts, in Kubernetes' format: for example a shared claim
# for a file:// archive, or a ConfigMap with krb5.conf.
extraVolumes: []
extraVolumeMounts: []

# For nodes and hooks.
podLabels: {}
priorityClassName: ""

clusterDomain: cluster.local
podAnnotations: {}
nodeSelector: {}
tolerations: []
