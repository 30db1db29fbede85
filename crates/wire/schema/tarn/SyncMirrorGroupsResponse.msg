message SyncMirrorGroupsResponse response 10003
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# Who could not be asked, and what could not be written. Without any, the sync is complete.
  Problems []string 0+
# Groups that follow the source, and those that are skipped although the patterns select them.
  Groups int32 0+
  SkippedGroups int32 0+
  OffsetsWritten int32 0+
# Offsets that lie beyond what has been copied.
  OffsetsHeldBack int32 0+
