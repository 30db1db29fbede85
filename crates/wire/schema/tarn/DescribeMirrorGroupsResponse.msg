message DescribeMirrorGroupsResponse response 10002
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# Who could not be asked, and why. Without any, the list of groups is complete.
  Problems []string 0+
  Groups []DescribedMirrorGroup 0+
    GroupId string 0+
    SkippedBecause string 0+ null=0+ default=null
    Offsets []DescribedGroupOffset 0+
      Topic string 0+
      Partition int32 0+
# Offsets and their difference are -1 where there is none, or none is known.
      SourceOffset int64 0+ default=-1
# The source did not tell SourceOffset now: it is that of the last sync.
      LastKnown bool 0+
      Offset int64 0+ default=-1
# Offsets below SourceOffset that have not been copied.
      HeldBackBy int64 0+ default=-1
      SkippedBecause string 0+ null=0+ default=null
# It is a share group, and the offsets are its start offsets.
    IsShare bool 0+ tag=0
