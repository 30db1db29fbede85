message MirrorArchiveResponse response 10025
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# Of describe and plan: the archive that was read, if it is another cluster's.
  ArchiveId string 0+
# Epoch ms, ascending. Of plan: the chosen point. Of purge: its time.
  PointTimes []int64 0+
# Of describe: mirror.archive.retention.ms, or 0.
  RetentionMs int64 0+
# Of describe: empty without a bucket.
  BucketUrl string 0+
  BucketBytes int64 0+
# The newest point that can be restored from the bucket alone; -1 if there is none.
  BucketPointMs int64 0+ default=-1
  Brokers []ArchiveBroker 0+
    BrokerId int32 0+
# The disk space of what it keeps for the mirror.
    Bytes int64 0+
# To stay within its bounds, it has discarded what the points before this time need.
    DiscardedMs int64 0+
# The free space of each log directory.
    FreeBytes []int64 0+ tag=30
# Of describe and plan. A name that was created again has one entry for each id.
  Topics []ArchiveTopic 0+
    TopicName string 0+
    TopicId uuid 0+
    Partitions int32 0+
# The first point that has it, and the first later one that does not; -1 if unknown or none.
    FirstMs int64 0+ default=-1
    GoneMs int64 0+ default=-1
    PurgedMs int64 0+
# Of plan: the configs that were set on it.
    Configs []ArchivedConfig 0+ tag=10
      Name string 0+
      Value string 0+
# Of plan: it had not failed over at the point.
    IsMirrored bool 0+ tag=11
  Partitions []RestoredPartition 0+
    TopicName string 0+
    PartitionIndex int32 0+
    StartOffset int64 0+
# Of a built log: with its markers.
    EndOffset int64 0+
# Of plan: all replicas, and those of them that build the log.
    Replicas []int32 0+
    Builders []int32 0+
# The size of the log, and how much of it is downloaded.
    Bytes int64 0+
    RemoteBytes int64 0+
# Of plan: about the timestamp of its oldest record.
    OldestTimestampMs int64 0+ default=-1
# Of probe and build: why this broker cannot build the log. Of plan: why the log may lack
# records that were mirrored.
    Obstacle string 0+ null=0+ default=null
# Of build.
    DoneBytes int64 0+
    IsBuilt bool 0+
    DirectoryId uuid 0+
    LinkedBytes int64 0+
    AbortedTransactions int32 0+
# Of plan: the log does not fit on disk, so its older part is copied within the bucket.
    IsTiered bool 0+ tag=30
# Of probe and plan, with SinceMs: deleted offsets that the log lacks, in ascending order.
    Gaps []MissingOffsets 0+ tag=11
      StartOffset int64 0+
      EndOffset int64 0+
# Of plan: earlier offsets come from the bucket, even if a builder has some of them.
    LocalStartOffset int64 0+ tag=12
# The leader epoch of the last batch.
    LastEpoch int32 0+ tag=13
# Of probe and plan, with SinceMs: the timestamp of the newest deleted batch, or of an earlier one.
# An earlier release has used the tags 32 and 33, so do not reuse them.
    DeletedTimestampMs int64 0+ tag=31 default=-1
# Of find ends: when the broker last truncated the log, and when it removed the log; -1 if unknown.
    TruncatedMs int64 0+ tag=50 default=-1
    RemovedMs int64 0+ tag=51 default=-1
# Of plan.
  Groups []RestoredGroup 0+
    GroupId string 0+
    IsShare bool 0+
    Offsets []RestoredOffset 0+
      TopicName string 0+
      PartitionIndex int32 0+
      Offset int64 0+
      LeaderEpoch int32 0+ default=-1
      Metadata string 0+
  Warnings []string 0+
# The deletions that were accepted as intended.
  Acceptances []StoredAcceptance 0+ tag=38
    TopicName string 0+
    TopicId uuid 0+
# 0 the whole topic, 1 records at the source, 2 records on this cluster after a failover.
    Kind int8 0+
    TimeMs int64 0+
# For each partition, the offset below which the records were deleted on purpose.
    StartOffsets []int64 0+
# Of the dry run of accept: what has become of each topic at the source.
  Fates []TopicFate 0+ tag=39
    TopicName string 0+
    TopicId uuid 0+
# 0 unknown, 1 unchanged, 2 deleted, 3 recreated.
    Fate int8 0+
# Why it is unknown.
    Reason string 0+
# Of that dry run, and of 42: the topics whose logs would exceed a disk bound of the archive.
  TopicsWithoutRoom []string 0+ tag=42
# Of purge: what is not erased yet.
  Pending []string 0+
  Point bytes 0+
# Of plan: the point that was chosen for SinceMs.
  SinceMs int64 0+ tag=10
# Of plan: the topics that were mirrored at that time, and that its point lacks.
  OmittedTopics []string 0+ tag=40
