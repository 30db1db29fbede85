message ReadMirrorTimelineResponse response 10027
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# Not -1: send the request to that broker.
  LeaderId int32 0+ default=-1
# Always true. The tools of 0.5.0 read it.
  IsRecorded bool 0+
  NowMs int64 0+
  CreatedMs int64 0+ default=-1
# The current RPO target; -1 for a deleted mirror.
  TargetMs int64 0+ default=-1
# The requested time in whole steps, but not before the mirror's creation or in the future.
  SinceMs int64 0+
  UntilMs int64 0+
  StepMs int64 0+
# Oldest first. A step without samples is omitted.
  Periods []StoredMirrorPeriod 0+
# A MirrorPeriodValue of version 0.
    Value bytes 0+
