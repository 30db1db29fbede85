message CreateMirrorRequest request 94
versions 0
flexible 0+
listeners broker controller
fields
  MirrorName string 0+
  Config []MirrorConfig 0+
    Name string 0+ key
    Value string 0+ null=0+
  AllowUnreachable bool 0+ tag=100
  ValidateOnly bool 0+ tag=101
  ValidateTopics []string 0+ tag=102
