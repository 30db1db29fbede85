message ConsistentMirrorFailoverRequest request 10020
versions 0
flexible 0+
listeners broker
fields
  MirrorName string 0+
# 0 describe the last known state, 1 update it first, 2 fail over, 3 adopt the last commits after
# a switchover.
  Action int8 0+
# Empty means all topics of the mirror.
  Topics []string 0+
# The offsets that each partition skips; -1 for mirror.failover.offset.gap.
  OffsetGap int32 0+ tag=0 default=-1
