extend DescribeLogDirsResponse
legacy-from 0
