message WriteGroupOffsetsResponse response 10005
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
  OffsetsWritten int32 0+
# Groups of which an offset was not written.
  Refused []RefusedGroup 0+
    GroupId string 0+
    ErrorCode int16 0+
