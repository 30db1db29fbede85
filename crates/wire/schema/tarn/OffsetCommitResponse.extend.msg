extend OffsetCommitResponse
legacy-from 0
