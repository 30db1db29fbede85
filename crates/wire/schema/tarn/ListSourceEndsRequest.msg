message ListSourceEndsRequest request 10012
versions 0
flexible 0+
listeners broker
fields
  MirrorName string 0+
  Topics []string 0+
