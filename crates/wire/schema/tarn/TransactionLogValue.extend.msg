extend TransactionLogValue
# The epoch before the latest bump, if its holder may retry the request that caused the bump.
fields
  LastProducerEpoch int16 1+ tag=10001 default=-1 ignorable
# The metadata offset at which the transaction began.
  MetadataOffset int64 1+ tag=10002 default=-1 ignorable
