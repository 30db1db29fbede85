message DescribeMirrorLossRequest request 10007
versions 0
flexible 0+
listeners broker
fields
  MirrorName string 0+
# Empty: all topics of the mirror.
  Topics []string 0+
# How long the source may take to say where its logs end; 0: it is not asked.
  SourceWaitMs int32 0+
# Return Findings without partitions.
  FindingsOnly bool 0+ tag=0
