//! The options of a failback.

use std::time::Duration;

use tarn_admin::failback_marks::{MAX_PADDING_DEFAULT, StoredOption};
use tarn_security::ClientSecurity;

/// How a failback runs.
#[derive(Debug, Clone)]
pub struct FailbackOptions {
    /// Kafka's bootstrap servers, if they are not the mirror's.
    pub bootstrap: Option<String>,
    /// How connections to Kafka are secured.
    pub security: ClientSecurity,
    /// The only addresses of Kafka to connect to, as `HOST:PORT` patterns; any if empty.
    pub allowed_addresses: Vec<String>,
    /// How long Kafka must receive no writes before the copy, and Tarn at its end.
    pub quiet_period: Duration,
    /// How long the copy may take, including the wait for producers and consumers.
    pub deadline: Option<Duration>,
    /// How long a failing request is retried.
    pub retry_limit: Duration,
    /// Whether to mirror the topics again, which truncates them on Tarn.
    pub resume_mirroring: bool,
    /// Whether to make Kafka's compacted topics equal to Tarn's, key by key.
    pub reconcile_tables: bool,
    /// Whether to copy the selected topics that are in no mirror.
    pub copy_new_topics: bool,
    /// Whether to set Tarn's topic configs on Kafka.
    pub copy_configs: bool,
    /// Whether to make the applications' ACLs on Kafka equal to Tarn's.
    pub copy_acls: bool,
    /// Whether to go on although Kafka's retention or compaction can remove needed records.
    pub accept_removal: bool,
    /// The size up to which batches are merged, if not derived from Kafka's limits and quotas.
    pub max_batch_bytes: Option<usize>,
    /// Whether to pad Kafka's logs, so that records keep their offsets. With `None`, each topic
    /// follows the choice of an earlier run.
    pub keep_offsets: Option<bool>,
    /// The most markers that this run writes for that.
    pub max_padding: i64,
}

impl Default for FailbackOptions {
    fn default() -> FailbackOptions {
        FailbackOptions {
            bootstrap: None,
            security: ClientSecurity::default(),
            allowed_addresses: Vec::new(),
            quiet_period: Duration::from_secs(5),
            deadline: None,
            retry_limit: Duration::from_secs(60),
            resume_mirroring: false,
            reconcile_tables: false,
            copy_new_topics: false,
            copy_configs: false,
            copy_acls: false,
            accept_removal: false,
            max_batch_bytes: None,
            keep_offsets: None,
            max_padding: MAX_PADDING_DEFAULT,
        }
    }
}

impl FailbackOptions {
    /// The options as the mirror's metadata stores them.
    pub(crate) fn bits(&self) -> i16 {
        let given = StoredOption::ALL.into_iter().filter(|it| self.has(*it));
        given.fold(0, |bits, option| bits | option as i16)
    }

    fn has(&self, option: StoredOption) -> bool {
        match option {
            StoredOption::ReconcileTables => self.reconcile_tables,
            StoredOption::CopyNewTopics => self.copy_new_topics,
            StoredOption::CopyConfigs => self.copy_configs,
            StoredOption::CopyAcls => self.copy_acls,
            StoredOption::AcceptRemoval => self.accept_removal,
            StoredOption::ResumeMirroring => self.resume_mirroring,
            StoredOption::OtherAddress => self.bootstrap.is_some(),
        }
    }
}
