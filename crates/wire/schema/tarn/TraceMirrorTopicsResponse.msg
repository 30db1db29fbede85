message TraceMirrorTopicsResponse response 10019
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# Topics that this cluster does not mirror are left out.
  Paths []MirrorPath 0+
# The source of this cluster, the source of that one, and so on, as far as they answer.
    ClusterIds []string 0+
    TopicNames []string 0+
