message SyncMirrorGroupsRequest request 10003
versions 0
flexible 0+
listeners broker
fields
  MirrorName string 0+
# Empty = all topics of the mirror whose desired state is MIRRORING.
  Topics []string 0+
