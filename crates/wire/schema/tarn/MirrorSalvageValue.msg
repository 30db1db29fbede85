message MirrorSalvageValue data
versions 0
flexible 0+
fields
# The metadata offset of the failover's command.
  ChangeOffset int64 0+
# Records that their producers have sent again to this cluster, and those for which that is unknown.
  ResentCount int64 0+
  UnknownCount int64 0+
# Offsets that the source had removed by compaction.
  CompactedOffsets int64 0+
# The header of the last batch that was read, to recognize the source's log.
  LastBatch bytes 0+
