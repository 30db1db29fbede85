extend DeleteAclsResponse
legacy-from 0
