extend FetchRequest
versions 4-19
legacy-from 0
struct FetchPartition 0+
  MirrorLeaderEpoch int32 19+ tag=2 default=-1 ignorable
