message MirrorMembershipRecord metadata 20001
versions 0
flexible 0+
fields
  TopicId uuid 0+
  TopicName string 0+
  MirrorName string 0+ null=0+ default=null
  DesiredState int8 0+
  SourceTopicId uuid 0+
  Stopped bool 0+
  ChangeOffset int64 0+ default=-1
# The offsets that each partition skips in this failover.
  OffsetGap int32 0+ tag=0
