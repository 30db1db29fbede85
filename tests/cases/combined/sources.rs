//! Mirroring from slow, throttled, old and Kafka-compatible sources.
