extend DescribeConfigsRequest
versions 1-4
legacy-from 0
fields
  IncludeMirrorDefaults bool 4+ tag=100 default=false ignorable
