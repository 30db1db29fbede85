extend CreateTopicsRequest
versions 2-8
legacy-from 0
struct CreatableTopic 0+
  MirrorInfo MirrorInfo 8+ null=8+ ignorable
    TopicId uuid 8+
