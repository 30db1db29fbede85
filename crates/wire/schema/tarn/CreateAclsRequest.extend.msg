extend CreateAclsRequest
legacy-from 0
