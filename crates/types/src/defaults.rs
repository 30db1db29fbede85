//! Config defaults that both a config table and a component's settings need, each named after its
//! config. Components use the typed constant and tables use its twin in [`text`], so the two cannot
//! differ. Every other default is written only in its table.

macro_rules! defaults {
    ($($name:ident: $type:ty = $value:literal;)*) => {
        $(
            #[doc = concat!("Defaults to ", $value, ".")]
            pub const $name: $type = $value;
        )*

        /// The same defaults as DescribeConfigs reports them.
        pub mod text {
            $(
                #[doc = concat!("Defaults to ", $value, ".")]
                pub const $name: &str = concat!($value);
            )*
        }
    };
}

defaults! {
    // Topic configs, and broker configs that apply to each log.
    DELETE_RETENTION_MS: i64 = 86_400_000;
    INDEX_INTERVAL_BYTES: u32 = 4096;
    LOG_ROLL_MIN_INTERVAL_MS: i64 = 1_000;
    LOG_WRITE_BUFFER_MIN_RATE: u32 = 500;
    MAX_COMPACTION_LAG_MS: i64 = 9_223_372_036_854_775_807;
    MAX_MESSAGE_BYTES: u32 = 1_048_588;
    MESSAGE_TIMESTAMP_AFTER_MAX_MS: i64 = 3_600_000;
    MESSAGE_TIMESTAMP_BEFORE_MAX_MS: i64 = 9_223_372_036_854_775_807;
    MIN_CLEANABLE_DIRTY_RATIO: f64 = 0.5;
    MIN_COMPACTION_LAG_MS: i64 = 0;
    PRODUCER_ID_EXPIRATION_MS: i64 = 86_400_000;
    PRODUCER_IDS_PER_PARTITION_MAX: usize = 10_000;
    RETENTION_BYTES: i64 = -1;
    RETENTION_MS: i64 = 604_800_000;
    SEGMENT_BYTES: u32 = 1_073_741_824;
    SEGMENT_INDEX_BYTES: u32 = 10_485_760;
    SEGMENT_MS: i64 = 604_800_000;

    // Log directories and the cleaner.
    LOG_CLEANER_BACKOFF_MS: u64 = 15_000;
    LOG_CLEANER_DEDUPE_BUFFER_SIZE: usize = 134_217_728;
    LOG_CLEANER_ENABLE: bool = true;
    LOG_CLEANER_IO_MAX_BYTES_PER_SECOND: f64 = 1.7976931348623157E308;
    LOG_DIR_STALL_TIMEOUT_MS: u64 = 30_000;
    LOG_FLUSH_OFFSET_CHECKPOINT_INTERVAL_MS: u64 = 60_000;
    LOG_RETENTION_CHECK_INTERVAL_MS: u64 = 300_000;
    LOG_SCRUB_BYTES_PER_SECOND: i64 = 4_194_304;
    LOG_SCRUB_INTERVAL_MS: i64 = 604_800_000;

    // Replication. Mirrors start with the same response size as followers.
    FETCH_RESPONSE_MAX_BYTES: i32 = 10_485_760;
    NUM_REPLICA_FETCHERS: i32 = 1;
    REPLICA_FETCH_BACKOFF_MS: u64 = 1_000;
    REPLICA_FETCH_MAX_BYTES: i32 = 1_048_576;
    REPLICA_FETCH_MIN_BYTES: i32 = 1;
    REPLICA_FETCH_WAIT_MAX_MS: i32 = 500;
    REPLICA_LAG_TIME_MAX_MS: u64 = 30_000;
    REQUEST_TIMEOUT_MS: u64 = 30_000;

    // The controller.
    AUTO_LEADER_REBALANCE_ENABLE: bool = true;
    BROKER_SESSION_TIMEOUT_MS: u64 = 9_000;
    CONTROLLER_QUORUM_ELECTION_TIMEOUT_MS: i64 = 1_000;
    CONTROLLER_QUORUM_FETCH_TIMEOUT_MS: i64 = 2_000;
    DEFAULT_REPLICATION_FACTOR: i16 = 1;
    LEADER_IMBALANCE_CHECK_INTERVAL_SECONDS: u64 = 300;
    METADATA_LOG_MAX_RECORD_BYTES_BETWEEN_SNAPSHOTS: u64 = 20_971_520;
    NUM_PARTITIONS: i32 = 1;
    REQUEST_PARTITIONS_MAX: i32 = 10_000;

    // The group coordinator.
    GROUP_INITIAL_REBALANCE_DELAY_MS: i32 = 3_000;
    GROUP_MAX_BYTES: usize = 16_777_216;
    GROUP_MAX_ID_BYTES: usize = 8192;
    GROUP_MAX_PROTOCOLS: usize = 128;
    GROUP_MAX_REBALANCE_TIMEOUT_MS: i32 = 86_400_000;
    GROUP_MAX_SESSION_TIMEOUT_MS: i32 = 1_800_000;
    GROUP_MAX_SIZE: usize = 2_147_483_647;
    GROUP_MIN_SESSION_TIMEOUT_MS: i32 = 6_000;
    OFFSET_METADATA_MAX_BYTES: usize = 4096;
    OFFSETS_COMMIT_TIMEOUT_MS: u64 = 5_000;
    OFFSETS_RETENTION_CHECK_INTERVAL_MS: i64 = 600_000;
    OFFSETS_RETENTION_MINUTES: i64 = 10_080;
    OFFSETS_TOPIC_NUM_PARTITIONS: i32 = 50;
    OFFSETS_TOPIC_SEGMENT_BYTES: i32 = 104_857_600;

    // Mirroring.
    MIRROR_FAILED_RETRY_INITIAL_BACKOFF_MS: i64 = 1_000;
    MIRROR_FAILED_RETRY_MAX_ATTEMPTS: i16 = 100;
    MIRROR_FAILED_RETRY_MAX_BACKOFF_MS: i64 = 300_000;
    MIRROR_METADATA_REFRESH_INTERVAL_MS: i64 = 30_000;
    MIRROR_NUM_REPLICA_FETCHERS: i32 = 2;
    MIRROR_STATE_TOPIC_NUM_PARTITIONS: i32 = 50;
    MIRROR_TRUNCATION_BACKOFF_MS: i64 = 1_000;
    MIRROR_WIRE_DIALECT_CALLERS_MAX: usize = 1_000;

    // OAUTHBEARER.
    SASL_LOGIN_REFRESH_WINDOW_FACTOR: f64 = 0.8;
    SASL_LOGIN_RETRY_BACKOFF_MAX_MS: u64 = 2_000;
    SASL_LOGIN_RETRY_BACKOFF_MS: u64 = 100;
    SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS: i64 = 30;
    SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS: u32 = 3_600_000;
    SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MAX_MS: u32 = 10_000;
    SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MS: u32 = 100;
}
