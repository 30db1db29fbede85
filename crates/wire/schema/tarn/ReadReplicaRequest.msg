message ReadReplicaRequest request 10030
versions 0
flexible 0+
listeners broker
fields
  TopicId uuid 0+
  Partition int32 0+
  CurrentLeaderEpoch int32 0+
# -1 requests no records.
  FetchOffset int64 0+ default=-1
# The response names the leader epoch of this offset.
  EpochOffset int64 0+
