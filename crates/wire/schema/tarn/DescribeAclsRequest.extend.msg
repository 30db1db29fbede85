extend DescribeAclsRequest
legacy-from 0
