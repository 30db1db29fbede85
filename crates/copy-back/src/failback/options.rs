//! The options of a failback.

use std::collections::BTreeSet;
use std::time::Duration;

use tarn_admin::failback_marks::StoredOption;
use tarn_security::ClientSecurity;

/// How a failback runs. An option that is `None` rejects a plan that depends on it.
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
    /// The topics in which groups may skip the records that only Kafka has.
    pub skip_lost: BTreeSet<String>,
    /// Whether a compacted topic with two histories keeps Tarn's table, or else Kafka's.
    pub reconcile_tables: Option<bool>,
    /// Whether to copy the selected topics that are in no mirror.
    pub copy_new_topics: Option<bool>,
    /// Whether to set Tarn's topic configs on Kafka.
    pub copy_configs: Option<bool>,
    /// Whether to make the applications' ACLs on Kafka equal to Tarn's.
    pub copy_acls: Option<bool>,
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
            skip_lost: BTreeSet::new(),
            reconcile_tables: None,
            copy_new_topics: None,
            copy_configs: None,
            copy_acls: None,
            accept_removal: false,
            max_batch_bytes: None,
            keep_offsets: None,
            max_padding: 10_000_000,
        }
    }
}

impl FailbackOptions {
    /// The options as the mirror's metadata stores them.
    pub(crate) fn bits(&self) -> i16 {
        let given = StoredOption::ALL.into_iter().filter(|it| self.has(*it));
        given.fold(0, |bits, option| bits | option as i16)
    }

    pub(crate) fn reconciles(&self) -> bool {
        self.has(StoredOption::ReconcileTables)
    }

    pub(crate) fn copies_configs(&self) -> bool {
        self.has(StoredOption::CopyConfigs)
    }

    pub(crate) fn has(&self, option: StoredOption) -> bool {
        match option {
            StoredOption::ReconcileTables => self.reconcile_tables == Some(true),
            StoredOption::KeepTables => self.reconcile_tables == Some(false),
            StoredOption::CopyNewTopics => self.copy_new_topics == Some(true),
            StoredOption::LeaveNewTopics => self.copy_new_topics == Some(false),
            StoredOption::CopyConfigs => self.copy_configs == Some(true),
            StoredOption::KeepConfigs => self.copy_configs == Some(false),
            StoredOption::CopyAcls => self.copy_acls == Some(true),
            StoredOption::KeepAcls => self.copy_acls == Some(false),
            StoredOption::ChangeOffsets => self.keep_offsets == Some(false),
            StoredOption::AcceptRemoval => self.accept_removal,
            StoredOption::OtherAddress => self.bootstrap.is_some(),
        }
    }
}
