message VerifyMirrorResponse response 10011
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# For the next step; zero when the pass has ended.
  PassId uuid 0+
# Progress of the whole pass.
  OffsetsDone int64 0+
  OffsetsTotal int64 0+
  BytesFetched int64 0+
# The partitions that this step finished.
  Partitions []VerifiedPartition 0+
    Topic string 0+
    PartitionIndex int32 0+
# Why the comparison did not reach EndOffset.
    ErrorCode int16 0+
    ErrorMessage string 0+ null=0+ default=null
# The range to compare, and how far the comparison came; -1 = not known.
    StartOffset int64 0+ default=-1
    EndOffset int64 0+ default=-1
    NextOffset int64 0+ default=-1
    SourceStartOffset int64 0+ default=-1
    SourceEndOffset int64 0+ default=-1
# Equal byte for byte.
    Batches int64 0+
    Bytes int64 0+
# Dropped or rewritten by compaction on one side.
    CompactedBatches int64 0+
# Records of those that one side lacks, and of which it is not known whether that is right.
    UncheckedRecords int64 0+
# Not compared: below the log start of one side, or outside of the sample.
    DeletedOffsets int64 0+
    UnsampledOffsets int64 0+
# Empty, or the first difference.
    Differences []BatchDifference 0+
      Offset int64 0+
# missing, offsets, epoch, checksum, bytes or damaged.
      Kind string 0+
# The side at fault: 0 the source, 1 the destination, -1 not known.
      Side int8 0+ default=-1
      Text string 0+
# The 61 bytes of the batch header of each side there; empty = none.
      SourceHeader bytes 0+
      DestinationHeader bytes 0+
