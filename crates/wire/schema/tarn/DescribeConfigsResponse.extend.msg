extend DescribeConfigsResponse
legacy-from 0
struct DescribeConfigsResourceResult 0+
  IsDefault bool 0 ignorable after=ReadOnly
