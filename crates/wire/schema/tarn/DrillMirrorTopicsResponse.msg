message DrillMirrorTopicsResponse response 10014
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
  Partitions []DrillPartitionResult 0+
    TopicName string 0+
    PartitionIndex int32 0+
# Of a snapshot: with its markers.
    EndOffset int64 0+ default=-1
    LastEpoch int32 0+ default=-1
    Replicas []int32 0+
    LinkedBytes int64 0+
    CopiedBytes int64 0+
    AbortedTransactions int32 0+
# Of a chosen end: mirror.failover.offset.gap.
    OffsetGap int32 0+ tag=0
# Of list and delete.
  Topics []DrillTopic 0+
# With the prefix.
    TopicName string 0+
    Prefix string 0+
    Partitions int32 0+
    TimeMs int64 0+
# Of inspect: the committed offsets on the mirror topics, and what the drill cannot isolate.
  Groups []DrillGroup 0+ tag=0
    GroupId string 0+
    Offsets []DrillOffset 0+
      TopicName string 0+
      PartitionIndex int32 0+
      Offset int64 0+
      LeaderEpoch int32 0+ default=-1
      Metadata string 0+
# It is a share group, and the offsets are its start offsets.
    IsShare bool 0+ tag=0
  Warnings []string 0+ tag=1
