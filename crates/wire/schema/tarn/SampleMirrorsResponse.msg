message SampleMirrorsResponse response 10028
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# Each covers the partitions that the broker leads.
  Mirrors []SampledMirror 0+
    MirrorName string 0+
# The wrapping sum of the fingerprints of the partitions whose RPO is known.
    Coverage int64 0+
    WorstRpoMs int64 0+ default=-1
    Causes int32 0+
# Copied since the broker started.
    Bytes int64 0+
    Offsets int64 0+
