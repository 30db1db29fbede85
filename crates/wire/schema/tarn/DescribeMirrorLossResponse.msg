message DescribeMirrorLossResponse response 10007
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# All times are epoch ms, and -1 is "not known" in every field.
  NowMs int64 0+ default=-1
  Topics []MirrorLossTopic 0+
    Name string 0+
    PartitionCount int32 0+
# Those that this broker leads.
    Partitions []MirrorLossPartition 0+
      PartitionIndex int32 0+
      State string 0+
# The first offset of the source that is not here.
      LocalEnd int64 0+ default=-1
# The source's high watermark, as it was at SourceEndAtMs or later.
      SourceEnd int64 0+ default=-1
      SourceEndAtMs int64 0+ default=-1
# What is not here was written after this time.
      CompleteUntilMs int64 0+ default=-1
# Transactions that a failover aborts, or has aborted.
      OpenTransactions int32 0+ default=-1
      FailedOverAtMs int64 0+ default=-1
# Groups whose offset at the source is above LocalEnd, and the first of their names.
      GroupCount int32 0+ default=-1
      Groups []string 0+
# The offsets that the failover has skipped after LocalEnd.
      OffsetGap int32 0+ tag=0
# Up to 64 transactions that were open at the failover. It has aborted those that it has neither
# committed nor left prepared.
      SpanningTransactions []SpanningTransaction 0+ tag=10
        ProducerId int64 0+
        FirstOffset int64 0+
        IsCommitted bool 0+
        IsPrepared bool 0+
# Transactions that the failover has left open.
      PreparedTransactions int32 0+ tag=1
# Offsets after LocalEnd that the mirror has truncated and not copied again.
      TruncatedOffsets int64 0+ tag=2
# The next five fields need WithUsage. The source since the failover: 0 not reported, 1 awaited,
# 2 Kafka, 3 Tarn, 4 lacks the topic, 5 mirrors the topic back, 6 not polled.
      SourceState int8 0+ tag=20
# The offsets from the first record that this cluster has accepted since the failover to the end.
      WrittenOffsets int64 0+ tag=21 default=-1
# How far the source's log has grown since its first response after the failover.
      SourceGrowth int64 0+ tag=22 default=-1
# The topic is compacted or has retention.bytes, so a new record can remove an older one.
      CanDisplace bool 0+ tag=23
# The source's log end now. Only for a topic whose failback has had a cutover.
      CurrentSourceEnd int64 0+ tag=24 default=-1
# Why something is not known.
  Notes []string 0+
# Other risks of a failover that this broker knows of. Topic is empty for the whole mirror.
  Findings []FailoverFinding 0+ tag=0
    Kind string 0+
    Topic string 0+
    Text string 0+
    Blocking bool 0+
# The offsets that a failover skips by default; -1 if this cluster cannot skip any.
  DefaultOffsetGap int32 0+ tag=1 default=-1
# Findings have the result of a readiness check that reached the source.
  HasCheck bool 0+ tag=2
# Findings have every group that is ahead of the source.
  HasGroupsAhead bool 0+ tag=3
