message ReadMirrorCutRequest request 10017
versions 0
flexible 0+
listeners broker
fields
  CutId string 0+
# NextPosition of the last response; 0 at first.
  Position int64 0+
