message DeleteMirrorCutsRequest request 10018
versions 0
flexible 0+
listeners broker
fields
  CutIds []string 0+
