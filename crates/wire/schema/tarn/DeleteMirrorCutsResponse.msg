message DeleteMirrorCutsResponse response 10018
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# Those that this broker had.
  DeletedIds []string 0+
