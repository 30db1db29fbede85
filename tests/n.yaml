# Written by tarn mirror setup, for tarn mirror apply.
mirrors:
  "n":
    source: "127.0.0.1:29033"
    configs:
      # Mirror every topic, also those that are created later.
      mirror.topics.include: ".*"
      # Except those that the destination already has.
      mirror.topics.exclude: ["__.*", "erased-2", "keep-0", "transient-1"]
      # Require as many in-sync replicas as each source topic does.
      # Not set: the destination has too few replicas to accept writes with a broker down.
      # mirror.min.isr.sync.enable: true
      # Copy the ACLs, so that applications keep their permissions.
      # Not set: the source has no authorizer.
      # mirror.acl.sync.enable: true
      # Fail over to a point at which every transaction is whole.
      # Not set: the source has no transactions.
      # mirror.failover.consistent: true
      # After a failover, deny writes at the source as soon as it responds.
      # Not set: the source has no authorizer.
      # mirror.failover.fence: true
      # Reject a planned switchover while tarn mirror check fails.
      mirror.promote.require.check: true
      # Never reuse lost offsets, for applications that store their own (Flink, Spark).
      # Not set: none was recognized, but most cannot be.
      # mirror.failover.offset.gap: 1000000
      # Pause between fetches, which saves CPU on both clusters. The default is 25.
      # Cost: a failover can lose this many more milliseconds of records, or twice as
      # many before Kafka 2.8.
      mirror.fetch.linger.ms: 250
      # Compare the copy with the source every day. This reads the source again.
      mirror.verify.continuous: true
      # Compare only samples, and the records around restarts and leader changes.
      # Cost: the source sends this many percent more than the mirror copies, and a
      # difference elsewhere can go unnoticed. Without it, each round reads every record.
      mirror.verify.budget.percent: 10
      # Keep what the source deletes for this long, so that a mistake can be undone.
      mirror.archive.retention.ms: 1d
      # Delete the copy of a topic this long after the source has deleted the topic.
      # Not set: only you know whether a deletion was intended.
      # mirror.source.topic.deletion.accept.after.ms: 7d
      # The RPO target. The check fails if a failover could lose older records.
      mirror.check.max.rpo.ms: 60s
      # Accept that clients cannot create a topic on the destination by using it.
      mirror.check.ignore.names: [auto.create.topics.enable]
