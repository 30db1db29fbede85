//! Unusual client requests get the same responses as from Kafka.
