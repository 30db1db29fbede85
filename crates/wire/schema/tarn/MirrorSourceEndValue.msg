message MirrorSourceEndValue data
versions 0
flexible 0+
fields
# All times are epoch ms, and -1 is "not known" in every field.
  SourceEnd int64 0+ default=-1
  SourceEndAtMs int64 0+ default=-1
# At CopiedAtMs the source's log ended at or below CopiedOffset.
  CopiedOffset int64 0+ default=-1
  CopiedAtMs int64 0+ default=-1
# The last failover: metadata offset of its command, its time, and what it found.
  ChangeOffset int64 0+ default=-1
  FailedOverAtMs int64 0+ default=-1
  LastMirrorOffset int64 0+ default=-1
  AbortedTransactions int32 0+ default=-1
# What the history has of it: 0 nothing, 1 the table, 2 also the source's later answer.
# 3: the source has mirrored the topic back.
  Reported int8 0+
# Up to 64 transactions that were open at the failover. It has aborted those that it has neither
# committed nor left prepared.
  SpanningTransactions []OpenAtFailover 0+ tag=10
    ProducerId int64 0+
    FirstOffset int64 0+
    IsCommitted bool 0+
    IsPrepared bool 0+
# Stored with partition 0: partitions of the topic that only the source had, ascending.
  MissingPartitions []MissingPartition 0+ tag=0
    PartitionIndex int32 0+
    SourceEnd int64 0+
    SourceEndAtMs int64 0+
# The source's leader epoch at SourceEndAtMs.
  SourceLeaderEpoch int32 0+ tag=1 default=-1
# The last truncation: up to TruncatedOffsets are missing until the copy reaches TruncatedEnd.
  TruncatedEnd int64 0+ tag=2 default=-1
  TruncatedOffsets int64 0+ tag=3 default=-1
  TruncatedAtMs int64 0+ tag=4 default=-1
