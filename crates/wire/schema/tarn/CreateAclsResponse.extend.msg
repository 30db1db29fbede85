extend CreateAclsResponse
legacy-from 0
