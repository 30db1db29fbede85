message ListSourceEndsResponse response 10012
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# Every partition that the source has of these topics, as its leader answered just now.
  Partitions []SourcePartitionEnd 0+
    TopicName string 0+
    PartitionIndex int32 0+
    HighWatermark int64 0+ default=-1
    LastStableOffset int64 0+ default=-1
# -1 if the source does not reveal it, or this broker runs an earlier release.
    LogEndOffset int64 0+ tag=0 default=-1
    LeaderId int32 0+ tag=1 default=-1
    IsrNodes []int32 0+ tag=2
# The offset of the failover, if the source has since appended only transaction markers.
    OnlyMarkersFrom int64 0+ tag=3 default=-1
