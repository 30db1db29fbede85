message MirrorEventValue data
versions 0
flexible 0+
fields
  TimeMs int64 0+
  BrokerId int32 0+
# Counts the events of one run of a broker.
  Sequence int64 0+
  Kind string 0+
# Empty: the whole mirror.
  Topic string 0+
  Partitions []int32 0+
  Text string 0+
# Empty, or the table of a failover: a DescribeMirrorLossResponse of version 0.
  Loss bytes 0+
# The partitions of a verification by outcome, from format level 5.
  EqualPartitions int32 0+ tag=0
  PartlyEqualPartitions int32 0+ tag=1
  DifferentPartitions int32 0+ tag=2
  UncomparedPartitions int32 0+ tag=3
# The offsets of a verification inside and outside of its sample, from format level 6.
  ComparedOffsets int64 0+ tag=4
  UnsampledOffsets int64 0+ tag=5
# The remaining fields are stored from format level 6. What the event has done; 0: not recorded.
  Act int8 0+ tag=6
# A principal with its address, or a config. Empty: a broker.
  Author string 0+ tag=7
  AffectedTopics []AffectedTopic 0+ tag=8
    Name string 0+
# Records, keys or offsets, depending on the act.
    Count int64 0+
  DrillPrefix string 0+ tag=9
  DrillId uuid 0+ tag=10
