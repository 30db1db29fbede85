extend OffsetFetchRequest
legacy-from 0
