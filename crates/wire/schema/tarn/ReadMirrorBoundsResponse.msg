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
