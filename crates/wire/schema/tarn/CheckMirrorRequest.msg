message CheckMirrorRequest request 10022
versions 0
flexible 0+
listeners broker
fields
  MirrorName string 0+
# Limits that override the mirror's configs; -1 if they are not set.
  MaxRpoMs int64 0+ default=-1
  MaxVerifyAgeMs int64 0+ default=-1
# How long to wait for the source; -1 for the default.
  SourceWaitMs int32 0+ default=-1
# Only the facts that this broker has about itself. Sent by the mirror's coordinator.
  LocalOnly bool 0+
