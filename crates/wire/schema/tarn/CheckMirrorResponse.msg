message CheckMirrorResponse response 10022
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# If not -1, nothing was done and the request must go to this broker.
  CoordinatorId int32 0+ default=-1
  CheckedAtMs int64 0+ default=-1
  Items []MirrorCheckItem 0+
    Id string 0+
# 0 pass, 1 warn, 2 fail, 3 unknown.
    Status int8 0+
    Summary string 0+
    Remedy string 0+ null=0+ default=null
# The measured value in the item's unit, if it has one.
    Value int64 0+ default=-1
    Details []string 0+
# Details that were left out because of the size limit or the caller's permissions.
    OmittedDetails int32 0+
# The worst problem's come first. In a response to LocalOnly they have only a kind.
    Remedies []MirrorRemedy 0+ tag=0
      Kind string 0+
      AtSource bool 0+
      Text string 0+
# A line for a POSIX shell.
      Command string 0+ null=0+ default=null
