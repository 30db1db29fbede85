message ReadMirrorBoundsRequest request 10006
versions 0
flexible 0+
listeners broker
fields
  MirrorName string 0+
# The partitions whose transactions are wanted, if this broker leads them.
  Scans []RequestedScan 0+ tag=0
    TopicId uuid 0+
    Partition int32 0+
    FromOffset int64 0+
# The leader epoch of the record before FromOffset; -1 if it is unknown.
    LeaderEpoch int32 0+ default=-1
# Holds replaces all earlier holds of the mirror on this broker.
  SetsHolds bool 0+ tag=1
  Holds []PartitionHold 0+ tag=2
    TopicId uuid 0+
    Partition int32 0+
    CompactBelow int64 0+
    DeleteBelow int64 0+
# For a restore point: a log that has failed over is described as it is now.
  IsForArchive bool 0+ tag=3
# Only SelectedPartitions are described and scanned. Sent from format level 6 on.
  HasSelection bool 0+ tag=4
  SelectedPartitions []SelectedPartition 0+ tag=5
    TopicId uuid 0+
    Partition int32 0+
# Asks for HasTransactions.
  FindsTransactions bool 0+ tag=6
# Asks for LackOfRoom, if the partitions that this broker leads were truncated to these offsets.
  Truncations []PlannedTruncation 0+ tag=7
    TopicId uuid 0+
    Partition int32 0+
    Offset int64 0+
