extend DeleteTopicsRequest
legacy-from 0
