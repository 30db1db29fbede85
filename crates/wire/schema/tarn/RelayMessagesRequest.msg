message RelayMessagesRequest request 10040
versions 0
flexible 0+
listeners controller
fields
  ClusterId string 0+
  BrokerId int32 0+
# Messages for other brokers. The controller does not decode them.
  Messages []OutgoingMessage 0+
    Recipient int32 0+
    Payload bytes 0+
# How long to wait for messages to this broker. With 0, none are returned.
  MaxWaitMs int32 0+
