message MirrorPeriodKey data
versions 0
flexible 0+
fields
  MirrorName string 0+
# The length of the period: a minute or an hour.
  StepMs int64 0+
# Its position in the ring of periods with that length.
  Position int64 0+
