extend OffsetCommitRequest
legacy-from 0
struct OffsetCommitRequestPartition 0+
  CommitTimestamp int64 1 default=-1 after=CommittedLeaderEpoch
