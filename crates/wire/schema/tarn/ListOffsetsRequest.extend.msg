extend ListOffsetsRequest
legacy-from 0
struct ListOffsetsPartition 0+
  MaxNumOffsets int32 0 default=1
