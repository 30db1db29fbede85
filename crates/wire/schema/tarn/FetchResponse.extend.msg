extend FetchResponse
versions 4-19
legacy-from 0
# Hints where the leader is: the error code says that it must be looked for.
ignorable PartitionData.CurrentLeader
ignorable FetchResponse.NodeEndpoints
struct PartitionData 0+
  MirrorLeaderEpoch int32 19+ tag=3 default=-1 ignorable
