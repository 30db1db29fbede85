message ReadGroupOffsetsResponse response 10004
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# Those that this broker does not lead or has not loaded, and those of a share group whose
# start offsets could not be read.
  UnavailablePartitions []int32 0+
# All groups except classic ones without members and offsets.
  Groups []StoredGroup 0+
    GroupId string 0+
    HasMembers bool 0+
    Offsets []StoredOffset 0+
      TopicId uuid 0+
      Partition int32 0+
      Offset int64 0+
      LeaderEpoch int32 0+ default=-1
      Metadata string 0+
      CommitTimestamp int64 0+
# These three are the tagged fields of OffsetCommitValue.
      SourceOffset int64 0+ default=-1
      SourceLeaderEpoch int32 0+ default=-1
      Mirrored bool 0+
# So much of its retention has passed that it should be written again.
      RenewalDue bool 0+
# An open transaction has committed offsets for the group.
    HasPendingOffsets bool 0+ tag=0
# It is a share group, and the offsets are its start offsets.
    IsShare bool 0+ tag=1
