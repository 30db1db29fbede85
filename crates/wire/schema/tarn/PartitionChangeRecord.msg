extend PartitionChangeRecord
# Where the logs of the replicas end while the partition has no leader. An entry replaces the
# earlier one of its broker. Offset -1: the replica has no readable log.
fields
  LogEnds []ReportedLogEnd 0+ tag=10010
    BrokerId int32 0+
    BrokerEpoch int64 0+
    Epoch int32 0+
    Offset int64 0+
