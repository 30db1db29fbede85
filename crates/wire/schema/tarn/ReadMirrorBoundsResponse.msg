message ReadMirrorBoundsResponse response 10006
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# The partitions of the mirror that this broker leads and whose state it knows.
  Partitions []MirrorBounds 0+
    TopicId uuid 0+
    Partition int32 0+
# Desired and stored state are both MIRRORING.
    Mirroring bool 0+
    LogStartOffset int64 0+
    HighWatermark int64 0+
    LogEndOffset int64 0+
# Leader epochs of the first and of the last record below the high watermark; -1 = no record.
    FirstEpoch int32 0+ default=-1
    LastEpoch int32 0+ default=-1
# The last stable offset of the copied records; -1 unless the log is a prefix of the source's.
    StableOffset int64 0+ tag=0 default=-1
# The log start offset at the source; -1 unless it is known to be below LogStartOffset.
    SourceLogStartOffset int64 0+ tag=1 default=-1
# Only records below it can have made the cleaner drop older ones.
    CompactionBound int64 0+ tag=2
# With IsForArchive: the copy has what the source had at this time, in epoch ms; -1 if unknown.
    CompleteUntilMs int64 0+ tag=3 default=-1
# Transactional producers have written to the log. With IsForArchive, it is only set after a
# failover. Otherwise it is only set with NeedsRepair, or if the log is not compared yet.
    HasTransactions bool 0+ tag=4
# The log is compacted, and may lack markers or tombstones until it is repaired.
    NeedsRepair bool 0+ tag=5
  Scans []ScannedLog 0+ tag=0
    TopicId uuid 0+
    Partition int32 0+
# Offsets are missing from FromOffset on.
    HasGap bool 0+
# The log has been truncated below FromOffset.
    IsReplaced bool 0+
    NextOffset int64 0+
    LeaderEpoch int32 0+ default=-1
    LogStartOffset int64 0+
# The end of the copied records, and whether a failover has made it final.
    EndOffset int64 0+
    IsFinal bool 0+
    CompactedTo int64 0+
    SourceLogStartOffset int64 0+ default=-1
# In the order of their markers, followed by the open ones.
    Transactions []ScannedTransaction 0+
      ProducerId int64 0+
      ProducerEpoch int16 0+
# Of its records in the scanned range; -1 if there are none.
      FirstOffset int64 0+ default=-1
      LastOffset int64 0+ default=-1
# -1 if it is still open.
      MarkerOffset int64 0+ default=-1
      Committed bool 0+
      TimestampMs int64 0+
# The oldest open transactions of the whole log, each with the timestamp of its latest batch.
    OldestOpen []OldestOpenTransaction 0+ tag=10
      ProducerId int64 0+
      LastTimestampMs int64 0+
# 1 if a replica on this broker has a transactional producer, 0 if none has, and -1 if unknown.
  HasTransactions int8 0+ tag=1 default=-1
# Why the records of Truncations cannot be saved; null if they can.
  LackOfRoom string 0+ null=0+ tag=2 default=null
