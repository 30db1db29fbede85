message ReadMirrorSourceEndsResponse response 10010
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# One for each key; empty where nothing is stored.
  Values []StoredSourceEnd 0+
    Value bytes 0+
