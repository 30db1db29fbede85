message ReadMirrorHistoryResponse response 10008
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# Not -1: that broker has the history, ask it.
  LeaderId int32 0+ default=-1
# -1: there is nothing older.
  NextOffset int64 0+ default=-1
# Newest first.
  Events []MirrorHistoryEntry 0+
    Offset int64 0+
# A MirrorEventValue of version 0.
    Value bytes 0+
# Retention may have deleted events before this time; 0 if it has deleted none.
  RetainedSinceMs int64 0+ tag=0 default=-1
