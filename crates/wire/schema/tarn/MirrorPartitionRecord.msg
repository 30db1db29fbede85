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
# A consistent failover. It applies while the topic's membership has this change offset.
  ConsistentChangeOffset int64 0+ tag=0 default=-1
# The log is truncated at the first COMMIT marker at or after this offset.
  ConsistentOffset int64 0+ tag=1 default=-1
# The producers whose transactions are open there and must be committed.
  CommitProducerIds []int64 0+ tag=2
# The producers whose transactions stay open.
  PreparedProducerIds []int64 0+ tag=3
# The log is truncated at ConsistentOffset itself.
  IsExact bool 0+ tag=4
# Identifies the transactions that the mirror's coordinator adopts for this point.
  HandoverId int64 0+ tag=5 default=-1
# The offsets around FailoverOffset that never have a record; -1 if they are not recorded.
  GapStartOffset int64 0+ tag=20 default=-1
  GapEndOffset int64 0+ tag=21 default=-1
