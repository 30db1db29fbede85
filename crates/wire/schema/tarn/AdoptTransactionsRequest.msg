message AdoptTransactionsRequest request 10024
versions 0
flexible 0+
listeners broker
fields
# The topics have failed over at or before this metadata offset. With open transactions it is that
# of the decision, so that a repeated request has the same.
  MetadataOffset int64 0+
  Transactions []AdoptedTransaction 0+
    TransactionalId string 0+
# The producer whose commit is whole on this cluster; -1 if there is none.
    CommittedProducerId int64 0+ default=-1
    CommittedProducerEpoch int16 0+ default=-1
# The producer whose transaction the failover has left open; -1 if there is none.
    OpenProducerId int64 0+ default=-1
    OpenProducerEpoch int16 0+ default=-1
    TimeoutMs int32 0+
# When the mirror first saw the open transaction. An id that was used here since is in use.
    SeenMs int64 0+
    Partitions []AdoptedPartition 0+
      Topic string 0+
      Partition int32 0+
# The id's latest known producer at the source, which has fenced all earlier ones; -1 if unknown.
    OwnerProducerId int64 0+ tag=0 default=-1
    OwnerProducerEpoch int16 0+ tag=1 default=-1
# Until then, a commit of the owner repeats its last one, which is whole here, unless the
# source's transaction log has a record of the id at or after SourceLogOffset.
    RepeatableUntilMs int64 0+ tag=2 default=-1
    MirrorName string 0+ tag=3
    SourceClusterId string 0+ tag=4
    SourceLogOffset int64 0+ tag=5 default=-1
