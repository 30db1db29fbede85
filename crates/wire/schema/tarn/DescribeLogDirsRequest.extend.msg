extend DescribeLogDirsRequest
legacy-from 0
