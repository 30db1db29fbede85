message RelayMessagesResponse response 10040
versions 0
flexible 0+
fields
  ErrorCode int16 0+
  ErrorMessage string 0+ null=0+ default=null
  Messages []IncomingMessage 0+
    Sender int32 0+
    Payload bytes 0+
