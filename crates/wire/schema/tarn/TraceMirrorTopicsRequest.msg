message TraceMirrorTopicsRequest request 10019
versions 0
flexible 0+
listeners broker
fields
  TopicNames []string 0+
# The clusters that the question has passed; none of them is asked again.
  VisitedClusterIds []string 0+
  TimeoutMs int32 0+
