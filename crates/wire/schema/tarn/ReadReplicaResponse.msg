message ReadReplicaResponse response 10030
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# 0 unknown, 1 intact, 2 repaired, 3 needs repair.
  Integrity int8 0+
# Changes when the replica is truncated or replaced, or copies a range with missing records.
  Generation int64 0+
  HighWatermark int64 0+
  LogEndOffset int64 0+
  EpochAtOffset int32 0+ default=-1
# Record batches below the high watermark; the last one may be partial.
  Batches bytes 0+
