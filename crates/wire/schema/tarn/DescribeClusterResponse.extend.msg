extend DescribeClusterResponse
# The kind of node follows from the listener that was asked.
ignorable DescribeClusterResponse.EndpointType
ignorable DescribeClusterBroker.IsFenced
fields
  StandbyListeners []DescribedStandbyListener 0+ tag=10000
    Name string 0+
# Empty if its mirror is unknown.
    MirrorName string 0+
# auto, open or closed.
    Mode string 0+
# 0 closed, 1 about to open, 2 open.
    Phase int8 0+
# The state and its reason, for the operator.
    Text string 0+
# The advertised addresses of some brokers, separated by commas.
    Addresses string 0+
# Whether the request came through this listener.
    IsInUse bool 0+
# The listeners for applications, if the request came through one for brokers or there are several.
  ClientListeners []DescribedClientListener 0+ tag=10001
    Name string 0+
# The advertised addresses of some brokers, separated by commas.
    Addresses string 0+
