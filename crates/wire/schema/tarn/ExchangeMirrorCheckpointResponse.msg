message ExchangeMirrorCheckpointResponse response 10021
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# Of a read; empty if there is none.
  Checkpoint bytes 0+
