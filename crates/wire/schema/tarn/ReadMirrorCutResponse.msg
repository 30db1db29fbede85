message ReadMirrorCutResponse response 10017
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
  Batches []CutBatch 0+
# 0 no transaction, 1 committed, 2 aborted, 3 open at the time of the cut, 4 marker,
# 5 salvaged, but its producer has sent it again to this cluster.
    Status int8 0+
# One record batch as it was in the log.
    Batch bytes 0+
# -1: nothing follows.
  NextPosition int64 0+ default=-1
