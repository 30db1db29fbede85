extend DeleteTopicsResponse
legacy-from 0
