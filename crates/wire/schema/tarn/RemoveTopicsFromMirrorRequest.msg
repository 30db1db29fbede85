message RemoveTopicsFromMirrorRequest request 96
versions 0
flexible 0+
listeners broker controller
fields
  MirrorName string 0+
  Topics []MirrorTopic 0+
    TopicId uuid 0+
    TopicName string 0+ key
  Patterns []string 0+ tag=100
  AllTopics bool 0+ tag=101
  ValidateOnly bool 0+ tag=103
# The offsets that each partition skips; -1 for mirror.failover.offset.gap.
  OffsetGap int32 0+ tag=104 default=-1
# The copies end where they are, whatever mirror.failover.consistent says.
  IsPlain bool 0+ tag=105
# The mirror is about to be deleted. No application moves, so no standby listener opens.
  EndsCopy bool 0+ tag=106
