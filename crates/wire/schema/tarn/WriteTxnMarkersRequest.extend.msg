extend WriteTxnMarkersRequest
legacy-from 0
