message ExchangeMirrorCheckpointRequest request 10021
versions 0
flexible 0+
listeners broker
fields
  MirrorName string 0+
# The metadata offset at which the sender became the mirror's coordinator. It fences lower ones.
  CoordinatorOffset int64 0+
# Null reads the checkpoint instead of replacing it.
  Checkpoint bytes 0+ null=0+ default=null
