# One step of a comparison of partitions with their source, sent to their leader.
message VerifyMirrorRequest request 10011
versions 0
flexible 0+
listeners broker
fields
  MirrorName string 0+
# Zero begins a pass. With the id of a response the pass goes on, and the fields below are ignored.
  PassId uuid 0+
  Topics []VerifyTopic 0+
    Name string 0+
    Partitions []int32 0+
# Where to begin: at an offset, at a time (epoch ms), or so many offsets before the end. The highest
# counts; -1 = not set.
  FromOffset int64 0+ default=-1
  FromTimestampMs int64 0+ default=-1
  TailOffsets int64 0+ default=-1
# Share of the offsets to compare, in millionths.
  SamplePpm int32 0+ default=1000000
# -1 = no limit.
  BytesPerSecond int64 0+ default=-1
# How long a partition that makes no progress is tried again.
  TimeoutMs int32 0+ default=30000
# Allow for compaction, whatever cleanup.policy says today.
  Compacted bool 0+
