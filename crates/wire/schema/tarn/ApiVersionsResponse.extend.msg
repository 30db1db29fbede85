extend ApiVersionsResponse
# Whether the broker follows an active controller: 0 not reported, 1 it does, 2 an election may be
# in progress, 3 it does not. Only Tarn's own clients receive it.
fields
  ControllerContact int8 3+ tag=10000 ignorable
