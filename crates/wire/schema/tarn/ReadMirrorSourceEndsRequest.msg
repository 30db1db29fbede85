message ReadMirrorSourceEndsRequest request 10010
versions 0
flexible 0+
listeners broker
fields
# Keys of __mirror_source_ends.
  Keys []AskedSourceEnd 0+
    Key bytes 0+
