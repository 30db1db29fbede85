message FailbackMirrorTopicsRequest request 10023
versions 0
flexible 0+
listeners broker
fields
  MirrorName string 0+
# 0 describe, 1 begin, 2 confirm, 3 copy, 4 finish, 5 release, 6 salvaged, 7 caught up, 8 rejected,
# 9 consent, 10 record, 11 cut over. Cut over needs format level 8. Rejected takes Options.
  Action int8 0+
# Chosen by the caller, the same in all requests of one run.
  RunId uuid 0+
# Ignored by describe.
  Topics []string 0+
# Of begin: the MetadataOffset of the describe on which the run is planned.
  PlannedAtOffset int64 0+ default=-1
# Of begin, from format level 5: whether the copy keeps offsets. 0 no, 1 yes, -1 as stored.
  KeepOffsets int8 0+ tag=0 default=-1
# Stored from format level 5, as bits that only the tools interpret. Of begin: the run's options.
  Options int16 0+ tag=1
# Of finish: what still differs between the clusters.
  Differences int16 0+ tag=2
# Of consent, from format level 6: the offsets that a leader may truncate without saving them.
# Kafka lacks the records after EndOffset. An empty range marks only that end.
  Verified []VerifiedOffsets 0+ tag=5
    TopicName string 0+
    PartitionIndex int32 0+
    FirstOffset int64 0+
    EndOffset int64 0+
# Of the last batch before EndOffset.
    LeaderEpoch int32 0+
# Of consent: 0 give, 1 withdraw unless the topic is added, 2 end once it is added.
  ConsentChange int8 0+ tag=6
# Of record: 7 keys overwritten, 8 deletion begun, 9 old logs deleted.
  Act int8 0+ tag=10
# Of record: the keys or the lost records of each of Topics.
  Counts []int64 0+ tag=11
