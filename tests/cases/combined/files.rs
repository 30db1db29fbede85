//! Configuration files that work with Kafka work with Tarn.
