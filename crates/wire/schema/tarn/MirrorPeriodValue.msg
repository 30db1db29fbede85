message MirrorPeriodValue data
versions 0
flexible 0+
fields
# Times are epoch ms. The creation time distinguishes mirrors that had the same name.
  CreatedMs int64 0+ default=-1
  StartMs int64 0+
# The end of the latest sample.
  SampledUntilMs int64 0+
# The rest of the period is unknown.
  MetMs int64 0+
  MissedMs int64 0+
  InactiveMs int64 0+
  WorstRpoMs int64 0+ default=-1
# The highest RPO target of its samples.
  TargetMs int64 0+ default=-1
# What was copied during MeteredMs.
  MeteredMs int64 0+
  Bytes int64 0+
  Offsets int64 0+
# From the first to the last sample of an outage, and a bit for each cause.
  OutageStartMs int64 0+ default=-1
  OutageEndMs int64 0+ default=-1
  Causes int32 0+
