extend OffsetFetchResponse
legacy-from 0
