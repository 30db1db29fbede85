message AdoptTransactionsResponse response 10024
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
# The ids whose open transaction was aborted, because they are in use on this cluster.
  AbortedIds []string 0+
