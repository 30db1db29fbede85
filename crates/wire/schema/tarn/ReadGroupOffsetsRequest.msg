message ReadGroupOffsetsRequest request 10004
versions 0
flexible 0+
listeners broker
fields
# Partitions of __consumer_offsets.
  CoordinatorPartitions []int32 0+
  TopicIds []uuid 0+
