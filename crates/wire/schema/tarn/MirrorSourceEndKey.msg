message MirrorSourceEndKey data
versions 0
flexible 0+
fields
  MirrorName string 0+
  TopicId uuid 0+
  Partition int32 0+
