message WriteGroupOffsetsRequest request 10005
versions 0
flexible 0+
listeners broker
fields
# Of the sender's metadata. A topic whose desired state has changed since is not written.
  MetadataOffset int64 0+
# After a truncation: groups with members are written too.
  Truncated bool 0+
  Groups []WrittenGroup 0+
    GroupId string 0+
    Offsets []WrittenOffset 0+
      TopicId uuid 0+
      Partition int32 0+
# Compare and set: what ReadGroupOffsets told; both -1 = the group had no offset.
      ExpectedOffset int64 0+ default=-1
      ExpectedCommitTimestamp int64 0+ default=-1
      Offset int64 0+
      LeaderEpoch int32 0+ default=-1
      Metadata string 0+
      SourceOffset int64 0+ default=-1
      SourceLeaderEpoch int32 0+ default=-1
      Mirrored bool 0+
# It is a share group, and the offsets are its start offsets.
    IsShare bool 0+ tag=0
