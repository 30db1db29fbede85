message SalvageMirrorTopicsResponse response 10026
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# Zero once the run has ended.
  RunId uuid 0+
# Read from the source since the last response.
  ReadBytes int64 0+
# Those that have ended since the last response. The leader of partition 0 also reports the
# partitions that only the source has.
  Partitions []SalvagedPartition 0+
    TopicName string 0+
    PartitionIndex int32 0+
# The higher count of the two clusters.
    PartitionCount int32 0+
# The source's offsets that can have such records; -1 if unknown.
    FirstOffset int64 0+ default=-1
    EndOffset int64 0+ default=-1
# Including those that were saved before.
    RecordCount int64 0+
    ResentCount int64 0+
    NewRecordCount int64 0+
    NewBytes int64 0+
    Problems []SalvageProblem 0+
# 0 retriable, 1 failed, 2 a transaction is open, 3 records were removed.
      Kind int8 0+
      Text string 0+
