extend WriteTxnMarkersResponse
legacy-from 0
