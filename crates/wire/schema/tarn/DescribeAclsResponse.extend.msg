extend DescribeAclsResponse
legacy-from 0
