extend OffsetCommitValue
# What the group had committed at the source of a mirror at the last sync; -1 = never synced.
fields
  SourceOffset int64 4+ tag=10001 default=-1 ignorable
  SourceLeaderEpoch int32 4+ tag=10002 default=-1 ignorable
# A mirror wrote the offset, not a client.
  Mirrored bool 4+ tag=10003 ignorable
