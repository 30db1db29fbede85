message ReadMirrorHistoryRequest request 10008
versions 0
flexible 0+
listeners broker
fields
  MirrorName string 0+
# Empty: all.
  Kinds []string 0+
# A pattern of topics, as in the other commands. Empty: all events, also those without a topic.
  Patterns []string 0+
# Epoch ms; -1: no bound.
  SinceMs int64 0+ default=-1
  UntilMs int64 0+ default=-1
# -1: from the newest event on; else NextOffset of the last answer.
  BeforeOffset int64 0+ default=-1
  MaxEvents int32 0+
