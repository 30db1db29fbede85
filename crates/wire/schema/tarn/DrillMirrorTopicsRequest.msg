message DrillMirrorTopicsRequest request 10014
versions 0
flexible 0+
listeners broker
fields
  MirrorName string 0+
# 0 close segments, 1 choose ends, 2 take snapshots, 3 create, 4 discard, 5 list, 6 delete,
# 7 inspect, 8 record a test.
  Action int8 0+
# Chosen by the caller; the ids of the new topics follow from it.
  DrillId uuid 0+
  Prefix string 0+
# Epoch ms: the timestamp of the markers, the same on all replicas.
  TimeMs int64 0+
  Partitions []DrillPartition 0+
# The mirror topic, without the prefix.
    TopicName string 0+
    PartitionIndex int32 0+
    EndOffset int64 0+ default=-1
# The leader epoch of the record before EndOffset.
    LastEpoch int32 0+ default=-1
# The brokers that take a snapshot, the leader first.
    Replicas []int32 0+
# The offsets that the snapshot skips after EndOffset, as a failover would.
    OffsetGap int32 0+ tag=0
# Of a test: the exit code of its command, or -1 if a signal has ended it.
  ExitCode int32 0+ tag=5 default=-1
