message WriteMirrorRecordsRequest request 10009
versions 0
flexible 0+
listeners broker
fields
# __mirror_history or __mirror_source_ends.
  Topic string 0+
  Records []WrittenMirrorRecord 0+
    Key bytes 0+
    Value bytes 0+
