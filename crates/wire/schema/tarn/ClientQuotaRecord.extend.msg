extend ClientQuotaRecord
# AlterClientQuotas set the quota on this cluster. Otherwise a mirror copied it.
fields
  Local bool 0+ tag=10001
