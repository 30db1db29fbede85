message ListMirrorCutsRequest request 10016
versions 0
flexible 0+
listeners broker
fields
# Empty: the cuts of all mirrors, deleted ones too.
  MirrorName string 0+
# NextCursor of the last response; empty at first.
  Cursor string 0+
