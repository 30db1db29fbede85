message ReadMirrorTimelineRequest request 10027
versions 0
flexible 0+
listeners broker
fields
  MirrorName string 0+
# Epoch ms; -1: RangeMs before UntilMs.
  SinceMs int64 0+ default=-1
# -1: now.
  UntilMs int64 0+ default=-1
  RangeMs int64 0+
