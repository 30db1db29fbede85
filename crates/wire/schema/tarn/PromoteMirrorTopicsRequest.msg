message PromoteMirrorTopicsRequest request 10013
versions 0
flexible 0+
listeners broker
fields
  MirrorName string 0+
# 0 begin, 1 renew the lease, 2 fence, 3 commit, 4 abort, 5 lift fences, 6 check, 7 final sync,
# 8 abort the open transactions at the source. Of the fences of a failover: 9 request, 10 preview,
# 11 describe. 12 validate: the rejections of begin and check, without any change.
  Action int8 0+
# Chosen by the caller, the same in all requests of one run.
  PromotionId uuid 0+
  Topics []string 0+
# Of begin: the brokers abort a promotion that is not renewed for so long.
  LeaseMs int32 0+
