message DescribeClusterMirrorsResponse response 99
versions 0
flexible 0+
variant
fields
  ThrottleTimeMs int32 0+
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
  Mirrors []DescribedMirror 0+
    ErrorCode int16 0+
    MirrorName string 0+
    AuthorizedOperations int32 0+ default=-2147483648
    Topics []DescribedMirrorTopic 0+
      TopicName string 0+
      Partitions []DescribedMirrorPartition 0+
        PartitionIndex int32 0+
        SourceOffset int64 0+ default=-1
        DestinationOffset int64 0+ default=-1
        Lag int64 0+ default=-1
        StateValue string 0+
        RetryAttempt int16 0+ default=0
        ErrorMessage string 0+ null=0+ default=null
  LookupResults []LookupResult 0+ tag=0 ignorable
    TopicId uuid 0+
    Partitions []LookupPartition 0+
      PartitionIndex int32 0+
      LastMirrorEpoch int32 0+ default=-1
      Answer int8 0+ tag=100 default=0
      SourceLeaderEpoch int32 0+ tag=101 default=-1
