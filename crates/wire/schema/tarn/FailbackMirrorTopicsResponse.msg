message FailbackMirrorTopicsResponse response 10023
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# If not null, nothing was changed and the run must stop, for this reason.
  FencedBecause string 0+ null=0+ default=null
# Of describe: the metadata offset that the response reflects.
  MetadataOffset int64 0+ default=-1
# Of describe: the topics that have failed over, and those that are in no mirror.
  Topics []FailbackTopic 0+
    Name string 0+
    IsMember bool 0+
# 0 not begun, 1 begun, 2 copying, 3 finished.
    Phase int8 0+
# How much longer than delete.retention.ms its new tombstones are kept during a failback.
    TombstoneHoldMs int64 0+
    KeepsOffsets bool 0+ tag=0
# From format level 8: 0 not done, 1 done and enforced by this broker, 2 reverted.
    Cutover int8 0+ tag=1
# When it entered its phase, or when a failover reverted its cutover, in epoch milliseconds.
    SinceMs int64 0+ tag=2
# It was created during an outage of the mirror, and no failback has copied or released it.
    IsNew bool 0+ tag=3
# Of describe: the caller lacks ALTER on the mirror, which a run needs.
  LacksAlter bool 0+ tag=0
