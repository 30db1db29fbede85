message DescribeMirrorGroupsRequest request 10002
versions 0
flexible 0+
listeners broker
fields
  MirrorName string 0+
