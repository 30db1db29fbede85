message ListClusterMirrorsResponse response 98
versions 0
flexible 0+
variant
fields
  ThrottleTimeMs int32 0+
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
  Mirrors []ListedMirror 0+
    MirrorName string 0+
    SourceBootstrap string 0+
    SourceClusterId string 0+ default=""
    TopicCount int32 0+ default=0
    TopicNames []string 0+
# The rules by which it copies ACLs, for callers with DESCRIBE on the cluster.
    AclRules []string 0+ tag=100
  Product string 0+ tag=100
