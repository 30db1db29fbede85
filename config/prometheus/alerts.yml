# Alerts for Tarn; docs/metrics.md explains the metrics. Give each cluster a job of its own whose
# name begins with "tarn".
#
# A test runs this file against real faults with a shorter minute. It scales what is written as
# "5m" or "5 * 60", and nothing else.
groups:
  - name: tarn-mirrors
    rules:
      - alert: TarnMirrorSourceUnreachable
        expr: tarn_mirror_source_reachable == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} cannot reach its source from {{ $labels.instance }}
          description: >-
            kafka-mirrors.sh --describe says why. If the source is lost, --remove --dry-run says
            what a failover would lose.

      - alert: TarnMirrorLagging
        expr: max without (topic) (tarn_mirror_topic_lag_seconds) > 5 * 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind
          description: >-
            A failover now would lose that much. --describe --lag shows the topics and any throttle.
            The first copy of a large topic fires this too.

      - alert: TarnMirrorLagUnknown
        expr: |
          tarn_mirror_lag_unknown_partitions > 0
          unless on (job, instance, mirror) tarn_mirror_source_reachable == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} does not learn where {{ $value }} partitions end
          description: >-
            The source is silent, throttles the mirror, or has no leader for them. --describe says
            which.

      - alert: TarnMirrorPartitionsFailed
        expr: tarn_mirror_partitions{state="FAILED"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} has {{ $value }} failed partitions
          description: >-
            They are not copied. --describe gives the reason and what to do.

      - alert: TarnMirrorPartitionsStuck
        expr: |
          sum without (state) (tarn_mirror_partitions{state!~"MIRRORING|PAUSED|STOPPED|FAILED"})
            + tarn_mirror_missing_topics > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} has partitions that do not reach their state
          description: >-
            --describe says what they wait for.

      - alert: TarnMirrorPaused
        expr: tarn_mirror_partitions{state="PAUSED"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} has {{ $value }} paused partitions
          description: >-
            They fall behind, and the lag leaves them out. --resume them, or silence this alert.

      - alert: TarnMirrorOffsetsSkipped
        expr: time() - tarn_mirror_last_skip_timestamp_seconds < 3600
        labels: {severity: critical}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} has skipped offsets within the last hour
          description: >-
            The source deleted records before they were copied. --history has the ranges. Raise the
            retention there.

      - alert: TarnMirrorOffsetsCut
        expr: time() - tarn_mirror_last_truncation_timestamp_seconds < 3600
        labels: {severity: warning}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} has cut offsets within the last hour
          description: >-
            A failback does that, and so does an unclean election at the source. --cut list shows
            what was kept.

      - alert: TarnMirrorSplitBrain
        expr: tarn_mirror_split_brain_partitions > 0
        labels: {severity: critical}
        annotations:
          summary: The source of mirror {{ $labels.mirror }} accepts writes after the failover
          description: >-
            These records are not copied. --describe names the topics. Stop their producers at the
            source, or move them to this cluster.

      - alert: TarnMirrorProblems
        expr: |
          tarn_mirror_problems > 0
          unless on (job, mirror) (tarn_mirror_source_reachable == 0
            or tarn_mirror_lag_unknown_partitions > 0)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} has {{ $value }} problems of kind {{ $labels.kind }}
          description: >-
            Topics cannot join, or configs or ACLs do not follow the source. --describe names each.

      - alert: TarnMirrorGroupSyncFailing
        expr: |
          tarn_mirror_group_sync_failing == 1
          unless on (job, mirror) (tarn_mirror_source_reachable == 0
            or tarn_mirror_lag_unknown_partitions > 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} cannot copy all group offsets
          description: >-
            After a failover consumers would read records again. --describe --groups says why.

      - alert: TarnMirrorGroupsSkipped
        expr: tarn_mirror_skipped_groups > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} does not copy the offsets of {{ $value }} groups
          description: >-
            --describe --groups says why; a consumer that runs here is one reason. Name groups that
            need no copy in mirror.groups.exclude.

      - alert: TarnMirrorNotVerified
        expr: |
          tarn_mirror_verify_incomplete_partitions > 0
          unless time() - tarn_mirror_last_verified_timestamp_seconds < 3 * 86400
          unless on (job, mirror) (tarn_mirror_source_reachable == 0
            or tarn_mirror_lag_unknown_partitions > 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} cannot verify {{ $value }} partitions
          description: >-
            No round has been complete for three days, or since the start. --describe says why.

      - alert: TarnMirrorCopyDiffers
        expr: tarn_mirror_verify_different_partitions > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} differs from its source in {{ $value }} partitions
          description: >-
            --verify prints the first difference of each.

  - name: tarn-nodes
    rules:
      - alert: TarnNodeDown
        expr: up{job=~"tarn.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} does not answer scrapes
          description: >-
            Look at the process, its log and the network.

      - alert: TarnNodeNotReady
        expr: tarn_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} runs and does not serve
          description: >-
            /readyz says why.

      - alert: TarnNoQuorumLeader
        expr: tarn_quorum_has_leader == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} knows no leader of the metadata quorum
          description: >-
            Without one there is no election and no failover. A majority of the voters has to run
            and to reach each other.

      - alert: TarnBrokersFenced
        expr: |
          tarn_cluster_fenced_brokers > 0
          and on (job, instance) tarn_controller_active == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} brokers are fenced
          description: >-
            Start them again, or unregister those that are gone for good.

      - alert: TarnOfflinePartitions
        expr: |
          tarn_cluster_offline_partitions > 0
          and on (job, instance) tarn_controller_active == 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value }} partitions have no leader
          description: >-
            Bring back a broker that was in sync. kafka-topics.sh --describe
            --unavailable-partitions lists them.

      - alert: TarnUnderMinIsrPartitions
        expr: tarn_under_min_isr_partitions > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value }} partitions of {{ $labels.instance }} refuse acks=all
          description: >-
            Bring their replicas back.

      - alert: TarnUnderReplicatedPartitions
        expr: tarn_under_replicated_partitions > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} partitions of {{ $labels.instance }} lack replicas in sync
          description: >-
            Look for a broker that is down or slow.

      - alert: TarnLogsOffline
        expr: tarn_log_dir_offline > 0 or tarn_offline_replicas > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} cannot use a log directory or some of its logs
          description: >-
            Its log has the first error. Repair the disk and start the node again.

      - alert: TarnLogDamaged
        expr: tarn_log_scrub_errors_total > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.dir }} of {{ $labels.instance }} holds records that are not what was written
          description: >-
            The log of the node names them. Restore them from another copy; the alert ends with a
            restart.

      - alert: TarnDiskAlmostFull
        expr: tarn_disk_available_bytes / tarn_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.dir }} of {{ $labels.instance }} has less than a tenth free
          description: >-
            Add space. A mirror topic keeps what its source keeps.

      - alert: TarnSlowSyncs
        expr: histogram_quantile(0.99, rate(tarn_log_sync_duration_seconds_bucket[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.dir }} of {{ $labels.instance }} takes over a second for some syncs
          description: >-
            The disk is overloaded or failing.

      - alert: TarnSlowProduce
        expr: |
          histogram_quantile(0.99, rate(tarn_request_duration_seconds_bucket{api="Produce"}[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} takes over a second for some Produce requests
          description: >-
            Look at the syncs of this broker and of its followers.

      - alert: TarnRequestErrors
        expr: |
          rate(tarn_request_errors_total{
            error=~"UNKNOWN_SERVER_ERROR|KAFKA_STORAGE_ERROR|CORRUPT_MESSAGE"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} keeps answering {{ $labels.api }} with {{ $labels.error }}
          description: >-
            Look at the log of the node.

      - alert: TarnBudgetRefusals
        expr: rate(tarn_budget_refusals_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} keeps refusing {{ $labels.budget }} at a limit
          description: >-
            Find the client, or raise the limit (docs/limits.md).

      - alert: TarnCertificateExpires
        expr: |
          (tarn_tls_certificate_expiry_timestamp_seconds
            or tarn_mirror_tls_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: >-
            A certificate of {{ $labels.instance }} expires within 14 days, or has expired
          description: >-
            Replace the key store of that listener or mirror; no restart is needed.

      - alert: TarnInvariantBroken
        expr: tarn_invariants_broken_total > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} has found a defect of Tarn
          description: >-
            Please report the line of its log that says "an invariant is broken".
