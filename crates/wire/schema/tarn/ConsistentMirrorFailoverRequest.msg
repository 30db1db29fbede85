message ConsistentMirrorFailoverRequest request 10020
versions 0
flexible 0+
listeners broker
fields
  MirrorName string 0+
# 0 describe the last known state, 1 update it first, 2 fail over, 3 adopt the last commits after
# a switchover, 4 say whether a failover needs the point.
  Action int8 0+
# Empty means all topics of the mirror. Action 4 also takes regular expressions.
  Topics []string 0+
# The offsets that each partition skips; -1 for mirror.failover.offset.gap.
  OffsetGap int32 0+ tag=0 default=-1
# Neither an option, a config nor the approval of a plan has asked for the point.
  IsUnasked bool 0+ tag=1
# Another broker has authorized this failover, and records it in the history.
  IsForwarded bool 0+ tag=2
