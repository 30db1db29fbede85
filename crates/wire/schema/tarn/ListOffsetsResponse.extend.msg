extend ListOffsetsResponse
legacy-from 0
# A client that cannot read the epoch of an offset does not check it either.
ignorable ListOffsetsPartitionResponse.LeaderEpoch
struct ListOffsetsPartitionResponse 0+
  OldStyleOffsets []int64 0 after=ErrorCode
