message ReadMirrorBoundsRequest request 10006
versions 0
flexible 0+
listeners broker
fields
  MirrorName string 0+
