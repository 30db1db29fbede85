extend DeleteAclsRequest
legacy-from 0
