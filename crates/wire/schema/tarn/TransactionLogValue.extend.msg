extend TransactionLogValue
# The epoch before the latest bump, if its holder may retry the request that caused the bump.
fields
  LastProducerEpoch int16 1+ tag=10001 default=-1 ignorable
# The metadata offset at which the transaction began.
  MetadataOffset int64 1+ tag=10002 default=-1 ignorable
# The producer is that of a mirror's source, and can only end its transaction.
  IsAdopted bool 1+ tag=10003 ignorable
# A producer of a mirror's source that has committed, and may repeat its EndTxn.
  AdoptedProducerId int64 1+ tag=10004 default=-1 ignorable
  AdoptedProducerEpoch int16 1+ tag=10005 default=-1 ignorable
# The metadata offset of the latest failover whose open transaction was adopted for this id.
  AdoptedAtOffset int64 1+ tag=10006 default=-1 ignorable
# Until then, the adopted producer may repeat its commit although its transactions share an epoch.
  RepeatableUntilMs int64 1+ tag=10007 default=-1 ignorable
# The id and epoch that the running producer had on the cluster from which it came.
  OriginProducerId int64 1+ tag=10008 default=-1 ignorable
  OriginProducerEpoch int16 1+ tag=10009 default=-1 ignorable
# That commit needs the source's transaction log to have no record of the id from this offset on.
  SourceLogOffset int64 1+ tag=10010 default=-1 ignorable
  SourceClusterId string 1+ tag=10011 ignorable
  MirrorName string 1+ tag=10012 ignorable
