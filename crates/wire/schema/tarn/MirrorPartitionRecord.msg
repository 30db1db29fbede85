message MirrorPartitionRecord metadata 20003
versions 0
flexible 0+
fields
  TopicId uuid 0+
  PartitionId int32 0+
# The latest failover; -1 if there was none.
  FailoverEpoch int32 0+ default=-1
  FailoverOffset int64 0+ default=-1
  SourceLeaderEpoch int32 0+ default=-1
# Replicas that must truncate to TruncateTo before they fetch.
  StaleReplicas []int32 0+
  TruncateTo int64 0+ default=-1
