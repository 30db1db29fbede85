//! Where Tarn answers otherwise than Kafka 4.3.1 in the differential, and why.

/// One kind of difference. The three expressions match whole texts.
pub(super) struct Difference {
    /// `LISTENER API vVERSION VARIANT RESOURCES ADDRESSING PRINCIPAL`.
    pub(super) cell: &'static str,
    /// Each fact that only Kafka's answer has.
    pub(super) kafka: &'static str,
    /// Each fact that only Tarn's answer has.
    pub(super) tarn: &'static str,
    pub(super) why: &'static str,
}

pub(super) const DIFFERENCES: &[Difference] = &[
    Difference {
        cell: r"broker Fetch \S+ follower .* (cluster_action|super)",
        kafka: r".*ErrorCode=6",
        tarn: r".*(ErrorCode=75|LeaderId=told|NodeId=told)",
        why: "both allow it; a follower that is no replica gets another error",
    },
    Difference {
        cell: r"broker Metadata .* (deny|prefixed|wildcard|super)",
        kafka: r"\w+-absent/ErrorCode=3",
        tarn: r"\w+-absent/ErrorCode=38",
        why: "both allow the creation of a topic; Tarn waits for it and tells why it failed",
    },
    Difference {
        cell: r"broker OffsetCommit \S+ same-group \w+-absent .*",
        kafka: r".*ErrorCode=(3|100)",
        tarn: r".*ErrorCode=(22|69)",
        why: "both allow it; of an absent topic and an absent group Tarn names the group",
    },
    Difference {
        cell: r"controller DescribeCluster v0 .* (cluster_alter|super)",
        kafka: r"ErrorCode=42",
        tarn: r"ErrorCode=114",
        why: "both allow it; another error for the wrong kind of node",
    },
    Difference {
        cell: r"broker ConsumerGroupHeartbeat .*",
        kafka: r"ErrorCode=69",
        tarn: r"ErrorCode=25",
        why: "both allow it; Tarn makes the member of an absent consumer group rejoin",
    },
    Difference {
        cell: r"broker ShareGroupHeartbeat \S+ same-group .*",
        kafka: r"ErrorCode=69",
        tarn: r"ErrorCode=25",
        why: "both allow it; Tarn makes the member of an absent share group rejoin",
    },
    Difference {
        cell: r"broker AlterShareGroupOffsets .*",
        kafka: r"secret-one/#secret-one/(ErrorCode=29)?|tells the secret id",
        tarn: r"secret-one/ErrorCode=29",
        why: "both deny the topic; Kafka reveals its id",
    },
    Difference {
        cell: r"broker Metadata .* zero \S+",
        kafka: r"ErrorCode=-1",
        tarn: r"ErrorCode=100|NodeId=told",
        why: "Kafka fails on a topic with neither name nor id",
    },
    Difference {
        cell: r"broker Share(Fetch|Acknowledge) \S+ \S+ (\w+-absent id|mixed id|\S+ zero) \S+",
        kafka: r"ErrorCode=-1",
        tarn: r"(#\S+/)?((Acknowledge)?ErrorCode=(3|29|100)|LeaderId=told)?",
        why: "Kafka fails the whole request of a share consumer that names an unknown topic id",
    },
    Difference {
        cell: r"controller DescribeUserScramCredentials .*",
        kafka: r"ErrorCode=-1",
        tarn: r"ErrorCode=(31|91)",
        why: "Kafka's controller announces this API and fails on it",
    },
    Difference {
        cell: r"\S+ (Incremental)?AlterConfigs \S+ metrics .*",
        kafka: r"",
        tarn: r".*ErrorCode=42",
        why: "both allow it; Tarn has no configurations of client metrics",
    },
    Difference {
        cell: r"controller Broker(Registration|Heartbeat) .* (cluster_action|super)",
        kafka: r"ErrorCode=(104|77)",
        tarn: r"ErrorCode=31",
        why: "a lone Tarn takes no other broker in before kraft.version=1",
    },
    Difference {
        cell: r"\S+ AlterConfigs \S+ logger .*",
        kafka: r"ErrorCode=42",
        tarn: r"ErrorCode=31",
        why: "both refuse it; Tarn looks at the right before the resource type",
    },
    Difference {
        cell: r"(controller Fetch|\S+ (Alter|List)PartitionReassignments) .*",
        kafka: r"[\w-]+/(ErrorCode=31)?",
        tarn: r"",
        why: "both refuse it as a whole; Kafka repeats the topics of the request",
    },
    Difference {
        cell: r"broker ListOffsets \S+ follower .* cluster_action",
        kafka: r".*ErrorCode=29",
        tarn: r".*(Offset=told|ErrorCode=3)",
        why: "WIDER: who may fetch as a follower may also ask where the log begins and ends",
    },
    Difference {
        cell: r"controller (DescribeQuorum|UpdateFeatures|[AR]\w+Voter) .* cluster_action",
        kafka: r"ErrorCode=31",
        tarn: r"\w+=told|ErrorCode=(95|104)",
        why: "WIDER: nodes pass these on as they are; in Kafka the same right sends an Envelope",
    },
];
