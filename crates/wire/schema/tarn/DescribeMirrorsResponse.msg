message DescribeMirrorsResponse response 99
versions 0
flexible 0+
fields
  ThrottleTimeMs int32 0+
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
  Mirrors []DescribedMirror 0+
    ErrorCode int16 0+
    MirrorName string 0+
    Topics []DescribedMirrorTopic 0+
      TopicName string 0+
      Partitions []DescribedMirrorPartition 0+
        PartitionIndex int32 0+
        SourceOffset int64 0+ default=-1
        DestinationOffset int64 0+ default=-1
        Lag int64 0+ default=-1
        State string 0+
        LastMirrorEpoch int32 0+ default=-1
        LagMs int64 0+ tag=100 default=-1
        Leader int32 0+ tag=101 default=-1
        DesiredState string 0+ tag=102
        RetryAttempt int16 0+ tag=103
        ErrorMessage string 0+ null=0+ tag=104 default=null
        LastFetchAgeMs int64 0+ tag=105 default=-1
        DurableOffset int64 0+ tag=106 default=-1
        SkippedOffsets int64 0+ tag=107 default=0
        TruncatedOffsets int64 0+ tag=108 default=0
        ErrorSinceMs int64 0+ tag=109 default=-1
# Estimated from the size of the records that were copied last; -1 = not known.
        LagBytes int64 0+ tag=120 default=-1
# Epoch ms since when the source's end is not known, so that the lag may be larger.
        LagUnknownSinceMs int64 0+ tag=121 default=-1
# Whose rate applies: broker, mirror or topic; empty = none.
        ThrottleScope string 0+ tag=122
# That rate, in bytes per second.
        ThrottleRate int64 0+ tag=123 default=-1
# The partition is behind and waits for that rate.
        Throttled bool 0+ tag=124 default=false
# Why the leader cannot use the source: 0 it can, 1 no response, 2 its credentials cannot be loaded,
# 3 authentication or the TLS handshake fails.
        SourceFault int8 0+ tag=125 default=0
# The length of the recent period that the next three fields cover; 0 = not measured.
        RecentMs int32 0+ tag=126 default=0
# The bytes and offsets that were copied in that period.
        RecentBytes int64 0+ tag=127 default=0
        RecentOffsets int64 0+ tag=128 default=0
# How far the source's high watermark advanced in that period.
        RecentSourceOffsets int64 0+ tag=129 default=0
# What limits the copy of a partition that is behind; empty = unknown.
        CopyLimit string 0+ tag=130
        LogStartOffset int64 0+ tag=131 default=-1
    Notices []MirrorNotice 0+ tag=100
      Kind string 0+
      Item string 0+
      Text string 0+
      SinceMs int64 0+ default=-1
# More specific than Kind; empty from an earlier release.
      Cause string 0+ tag=0
# The subject: a topic, a topic and a partition, or a broker id alone. With neither, it is Item.
      Topic string 0+ tag=1
      Index int32 0+ tag=2 default=-1
# From the mirror's coordinator: the items that failed in its last readiness check.
    FailingCheckItems []string 0+ tag=101
# From the coordinator: where the source last responded, if it has not at the current address.
    FormerBootstrapServers string 0+ tag=102
# True after a failover. The tools of 0.5.0 read it.
    RecordsSteps bool 0+ tag=103
# The failed-over and new topics with a salvage or a failback; see FailbackMirrorTopicsRequest.
    Recoveries []TopicRecovery 0+ tag=104
      TopicName string 0+
      IsSalvaged bool 0+
      Options int16 0+
      Differences int16 0+
# 0 not begun, 1 begun, 2 copying, 3 finished.
      Phase int8 0+ tag=20
# The next three fields are stored from format level 6.
      IsCaughtUp bool 0+ tag=21
# When the plan of a run was last rejected, in epoch ms, and the options of that run.
      RejectedAtMs int64 0+ tag=22
      RejectedOptions int16 0+ tag=23
# From format level 8: 0 not done, 1 done, 2 reverted.
      Cutover int8 0+ tag=24
# The latest move of topics to this cluster was a switchover, and not a failover.
    IsSwitchedOver bool 0+ tag=105
