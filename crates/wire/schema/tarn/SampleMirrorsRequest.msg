message SampleMirrorsRequest request 10028
versions 0
flexible 0+
listeners broker
fields
