extend ProduceRequest
versions 0-13
