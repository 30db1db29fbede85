message ConsistentMirrorFailoverResponse response 10020
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# If not -1, nothing was done and the request must go to this broker.
  CoordinatorId int32 0+ default=-1
# Why there is no consistent point for the topics; null if there is one.
  UnknownBecause string 0+ null=0+ default=null
# The topics have failed over at the consistent point.
  Committed bool 0+
# The partitions that are truncated at the consistent point.
  Partitions []ConsistentPartition 0+
    Topic string 0+
    Partition int32 0+
    Offset int64 0+
    EndOffset int64 0+
# Of the first and of the last COMMIT marker that is truncated.
    TimestampMs int64 0+
    EndTimestampMs int64 0+
# Transactions that a plain failover tears, or has torn. -1 if they are not tracked.
  TornCount int32 0+ default=-1
# Up to 100 of them.
  Torn []TornTransaction 0+
# Null if the caller may not describe it.
    TransactionalId string 0+ null=0+ default=null
    ProducerId int64 0+
    ProducerEpoch int16 0+
# Up to 20 partitions each, as TOPIC-PARTITION.
    CommittedIn []string 0+
    MissingIn []string 0+
# Copied COMMIT markers whose transaction is not known. Each may be torn too.
  UnmatchedCommits int32 0+
# A failover of some of the topics is still in progress, so Torn can change.
  IsStopping bool 0+
  HeldGroups []HeldMirrorGroup 0+
    GroupId string 0+
    Reason string 0+
# Topics that have transactions in common with the selected ones, and no part in the point. Up to
# 1,000; "(hidden)" for one that the caller may not describe.
  UncoveredTopics []string 0+ tag=0
# The same, of topics that have not joined the mirror yet. The point is before their transactions.
  AwaitedTopics []string 0+ tag=1
# What a consistent failover does to applications that keep their own checkpoints, and what a plain
# one does. Lists have up to 1,000 entries, and "(hidden)" for what the caller may not describe.
  Effects []ApplicationEffects 0+ tag=2
    IsConsistent bool 0+
# The newest checkpoint that completed before this time can be restored; -1 if that is unknown.
    SafeCheckpointMs int64 0+ default=-1
    PreparedIds []string 0+
    AbortedIds []string 0+
# The commits that can be repeated on this cluster.
    AdoptedCommits int32 0+
# Offsets topics of Kafka Connect that may be ahead of their output.
    OffsetsAhead []string 0+
# Transaction coordinators have not stored all adopted transactions yet.
  IsAdopting bool 0+ tag=3
# No other group was held back. Only a preview or a failover sets it.
  HeldGroupsComplete bool 0+ tag=4
# Of action 4: the copy has a sign of transactions or of Kafka Connect.
  NeedsPoint bool 0+ tag=5
# Names a topic that is not being copied and holds the point back; null if none does.
  HeldBecause string 0+ null=0+ tag=6 default=null
# The offsets that each partition skips for running consumers, because no gap was decided.
  ConsumerGap int32 0+ tag=7
