# Alert rules for Tarn; docs/metrics.md describes the metrics. Scrape each cluster in its own job,
# with a name that starts with "tarn".
#
# A test runs these rules against real faults with shortened durations. It scales only durations
# written like "5m" or "5 * 60".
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
            Run `tarn mirror status {{ $labels.mirror }}` for the cause. If the source is lost,
            `tarn mirror failover {{ $labels.mirror }} --all --dry-run` shows what a failover would
            lose.

      - alert: TarnMirrorLagging
        expr: max without (topic) (tarn_mirror_topic_lag_seconds) > 5 * 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} is {{ $value | humanizeDuration }} behind its source
          description: >-
            A failover now would lose that much data. `tarn mirror status {{ $labels.mirror }}`
            shows the lagging topics and any throttle. The initial copy of a large topic also fires
            this alert.

      - alert: TarnMirrorLagUnknown
        expr: |
          tarn_mirror_lag_unknown_partitions > 0
          unless on (job, instance, mirror) tarn_mirror_source_reachable == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} has unknown lag for {{ $value }} partitions
          description: >-
            The source is not responding, is throttling the mirror, or has no leader for these
            partitions. Run `tarn mirror status {{ $labels.mirror }}` for the cause.

      - alert: TarnMirrorPartitionsFailed
        expr: tarn_mirror_partitions{state="FAILED"} > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} has {{ $value }} failed partitions
          description: >-
            These partitions are not being mirrored. `tarn mirror status {{ $labels.mirror }}` shows
            the error and how to fix it.

      - alert: TarnMirrorPartitionsStuck
        expr: |
          sum without (state) (tarn_mirror_partitions{state!~"MIRRORING|PAUSED|STOPPED|FAILED"})
            + tarn_mirror_missing_topics > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} has partitions stuck in a state transition
          description: >-
            Run `tarn mirror status {{ $labels.mirror }}` to see what they are waiting for.

      - alert: TarnMirrorPaused
        expr: tarn_mirror_partitions{state="PAUSED"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} has {{ $value }} paused partitions
          description: >-
            Paused partitions fall behind and are not included in the lag metrics. Resume them with
            `tarn mirror resume`, or silence this alert.

      - alert: TarnMirrorNoStandby
        expr: tarn_mirror_partitions{state="STOPPED"} > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} has {{ $value }} partitions without a standby
          description: >-
            Their topics have moved to this cluster, which has the only copy of their new records.
            `tarn mirror status {{ $labels.mirror }}` names the next step. The alert ends when the
            topics are mirrored again, or when the mirror is deleted.

      - alert: TarnMirrorOffsetsSkipped
        expr: time() - tarn_mirror_last_skip_timestamp_seconds < 3600
        labels: {severity: critical}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} skipped offsets in the last hour
          description: >-
            The source deleted records before they were mirrored. `tarn mirror history
            {{ $labels.mirror }}` lists the offset ranges. Increase retention on the source.

      - alert: TarnMirrorOffsetsCut
        expr: time() - tarn_mirror_last_truncation_timestamp_seconds < 3600
        labels: {severity: warning}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} truncated records in the last hour
          description: >-
            This happens in a failback and after an unclean leader election at the source. `tarn
            mirror truncated list {{ $labels.mirror }}` shows the saved records.

      - alert: TarnMirrorUnusualDeletion
        expr: tarn_mirror_last_unusual_deletion_timestamp_seconds > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            The source of mirror {{ $labels.mirror }} deleted records before their retention
          description: >-
            `tarn mirror status {{ $labels.mirror }}` names the topics, and the command that
            previews an undo. They stay restorable for mirror.archive.retention.ms.

      - alert: TarnMirrorRestorePointsStale
        expr: time() - tarn_mirror_archive_newest_point_timestamp_seconds > 10 * 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} has no recent restore point on {{ $labels.instance }}
          description: >-
            A restore would go back {{ $value | humanizeDuration }}. Run `tarn mirror status
            {{ $labels.mirror }}` for the cause.

      - alert: TarnMirrorDiscardPending
        expr: tarn_mirror_archive_discard_pending > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} is about to discard restore points of mirror {{ $labels.mirror }}
          description: >-
            A disk bound of the archive has become stricter, or the clock has jumped ahead. `tarn
            mirror status {{ $labels.mirror }}` says which, and how long you have to correct it.

      - alert: TarnMirrorUploadsFailing
        expr: tarn_mirror_archive_failing_uploads > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} cannot upload {{ $value }} partitions to the bucket
          description: >-
            Their records stay on disk, and the mirror pauses tiered partitions before the disk is
            full. Run `tarn mirror status {{ $labels.mirror }}` for the error.

      - alert: TarnMirrorSplitBrain
        expr: tarn_mirror_split_brain_partitions > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            The source of mirror {{ $labels.mirror }} is still accepting writes after the failover
          description: >-
            These records are not mirrored. `tarn mirror status {{ $labels.mirror }}` lists the
            topics, and says whether to move their producers or to mirror the topics again.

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
            Topics cannot be added, configs or ACLs are not syncing from the source, an undo or a
            failback has not finished, or a fence is left over. `tarn mirror status
            {{ $labels.mirror }}` lists each problem.

      - alert: TarnMirrorGroupSyncFailing
        expr: |
          tarn_mirror_group_sync_failing == 1
          unless on (job, mirror) (tarn_mirror_source_reachable == 0
            or tarn_mirror_lag_unknown_partitions > 0)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} cannot sync all consumer group offsets
          description: >-
            After a failover, consumers would reprocess records. Run `tarn mirror status
            {{ $labels.mirror }} --groups` for the cause.

      - alert: TarnMirrorGroupsSkipped
        expr: tarn_mirror_skipped_groups > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} is not syncing the offsets of {{ $value }} groups
          description: >-
            Run `tarn mirror status {{ $labels.mirror }} --groups` for the cause, such as a consumer
            that is active on the destination. Add groups that need no sync to
            mirror.groups.exclude.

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
            No round has compared records without an error in three days, or since the broker
            started. Run `tarn mirror status {{ $labels.mirror }}` for the cause.

      - alert: TarnMirrorCopyDiffers
        expr: tarn_mirror_verify_different_partitions > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} differs from its source in {{ $value }} partitions
          description: >-
            `tarn mirror verify {{ $labels.mirror }}` prints the first difference in each partition.

      - alert: TarnMirrorNotReady
        expr: |
          tarn_mirror_check_status{status="fail"} == 1
          unless on (job, mirror) tarn_mirror_source_reachable == 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: >-
            Mirror {{ $labels.mirror }} is not ready for a failover: {{ $labels.item }} fails
          description: >-
            A failover now would lose something or break applications. `tarn mirror check
            {{ $labels.mirror }}` shows the details and a remedy.

      - alert: TarnMirrorReadinessUnknown
        expr: |
          tarn_mirror_check_status{status="unknown"} == 1
          unless on (job, mirror) tarn_mirror_source_reachable == 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: >-
            The readiness item {{ $labels.item }} of mirror {{ $labels.mirror }} cannot be checked
          description: >-
            `tarn mirror check {{ $labels.mirror }}` shows the cause, such as a permission that the
            mirror lacks at the source.

  - name: tarn-nodes
    rules:
      - alert: TarnNodeDown
        expr: up{job=~"tarn.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} is not responding to scrapes
          description: >-
            Check the process, its log and the network.

      - alert: TarnNodeNotReady
        expr: tarn_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} is running but not ready
          description: >-
            The response of /readyz gives the reason.

      - alert: TarnNoQuorumLeader
        expr: tarn_quorum_has_leader == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} has no metadata quorum leader
          description: >-
            Leader elections and failovers need an active controller. Check that a majority of the
            voters are running and can reach each other.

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
            Restart them, or unregister the ones that are permanently gone.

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
            Restart a broker that was in the ISR. `tarn cluster status` shows the brokers that are
            down, and `tarn topic describe` the replicas of a topic.

      - alert: TarnUnderMinIsrPartitions
        expr: tarn_under_min_isr_partitions > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $value }} partitions on {{ $labels.instance }} are below min.insync.replicas
          description: >-
            They reject writes with acks=all. Bring their replicas back online.

      - alert: TarnUnderReplicatedPartitions
        expr: tarn_under_replicated_partitions > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $value }} partitions on {{ $labels.instance }} are under-replicated
          description: >-
            Check for a broker that is down or slow.

      - alert: TarnBucketFailing
        expr: tarn_bucket_failing_operations > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} cannot use the bucket
          description: >-
            Tiered topics fill the disk until uploads succeed. The node's log has the error.

      - alert: TarnBucketObjectsLost
        expr: tarn_bucket_lost_objects > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            The bucket has lost {{ $value }} objects that cannot be uploaded again
          description: >-
            Remote records or restore points are unavailable. The leaders' logs name the partitions.
            Put the objects back from a version or a copy of the bucket.

      - alert: TarnBucketSecondWriter
        expr: tarn_bucket_second_writer > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            Another cluster writes to the archive of {{ $labels.instance }}
          description: >-
            This cluster uploads and deletes nothing. One of the two was started from a copy of the
            other's disks. Stop the copy, or give it another archive.url.

      - alert: TarnLogsOffline
        expr: tarn_log_dir_offline > 0 or tarn_offline_replicas > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} has an offline log directory or offline replicas
          description: >-
            Find the first error in the node's log. Repair the disk and restart the node.

      - alert: TarnLogDamaged
        expr: tarn_log_scrub_errors_total > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.dir }} on {{ $labels.instance }} contains corrupt records
          description: >-
            The node's log identifies them. Restore them from another copy. The alert clears when
            the node restarts.

      - alert: TarnDiskAlmostFull
        expr: tarn_disk_available_bytes / tarn_disk_size_bytes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.dir }} on {{ $labels.instance }} has less than 10% free space
          description: >-
            Add disk space. A mirror topic retains as much data as its source topic.

      - alert: TarnSlowSyncs
        expr: histogram_quantile(0.99, rate(tarn_log_sync_duration_seconds_bucket[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The p99 fsync latency of {{ $labels.dir }} on {{ $labels.instance }} is above 1 second
          description: >-
            The disk is overloaded or failing.

      - alert: TarnSlowProduce
        expr: |
          histogram_quantile(0.99, rate(tarn_request_duration_seconds_bucket{api="Produce"}[5m])) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            The p99 Produce latency of {{ $labels.instance }} is above 1 second
          description: >-
            Check the fsync latency of this broker and its followers.

      - alert: TarnRequestErrors
        expr: |
          rate(tarn_request_errors_total{
            error=~"UNKNOWN_SERVER_ERROR|KAFKA_STORAGE_ERROR|CORRUPT_MESSAGE"}[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} keeps returning {{ $labels.error }} for {{ $labels.api }}
            requests
          description: >-
            Check the node's log.

      - alert: TarnBudgetRefusals
        expr: rate(tarn_budget_refusals_total[5m]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            {{ $labels.instance }} keeps reaching its limit for {{ $labels.budget }}
          description: >-
            Connections, requests or parts of responses are being rejected. Find the client
            responsible, or raise the limit (docs/limits.md).

      - alert: TarnCertificateExpires
        expr: |
          (tarn_tls_certificate_expiry_timestamp_seconds
            or tarn_mirror_tls_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: >-
            A certificate on {{ $labels.instance }} has expired or expires within 14 days
          description: >-
            Replace the listener's or mirror's keystore. No restart is needed.

      - alert: TarnInvariantBroken
        expr: tarn_invariants_broken_total > 0
        labels: {severity: critical}
        annotations:
          summary: >-
            {{ $labels.instance }} has detected a bug in Tarn
          description: >-
            Please report the line in its log that contains "an invariant is broken".
