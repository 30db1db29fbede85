message MirrorSourceEndValue data
versions 0
flexible 0+
fields
# All times are epoch ms, and -1 is "not known" in every field.
  SourceEnd int64 0+ default=-1
  SourceEndAtMs int64 0+ default=-1
# At CopiedAtMs the source's log ended at or below CopiedOffset.
  CopiedOffset int64 0+ default=-1
  CopiedAtMs int64 0+ default=-1
# The last failover: metadata offset of its command, its time, and what it found.
  ChangeOffset int64 0+ default=-1
  FailedOverAtMs int64 0+ default=-1
  LastMirrorOffset int64 0+ default=-1
  AbortedTransactions int32 0+ default=-1
# What the history has of it: 0 nothing, 1 the table, 2 also the source's later answer.
  Reported int8 0+
