//! Kafka's properties that Ottla knows but does not need, because the feature works differently or does not exist here. A node
//! that finds one logs a warning, and the reference explains the reason.

/// Names, and what is so instead. A name that ends in a dot stands for all that begin with it.
const WITHOUT_EFFECT: &[(&[&str], &str)] = &[
    (
        &["background.threads", "num.io.threads", "num.network.threads"],
        "Ottla uses as many threads as the machine has processors",
    ),
    (&["num.replica.fetchers"], "each leader gets one connection, and a second one for large batches"),
    (&["log.preallocate", "preallocate"], "segment files grow as records are written"),
    (
        &["add.partitions.to.txn.retry.backoff.max.ms", "add.partitions.to.txn.retry.backoff.ms"],
        "brokers do not need to retry, because coordinators and leaders wait until the previous transaction has ended",
    ),
    (
        &[
            "alter.log.dirs.replication.quota.window.num",
            "alter.log.dirs.replication.quota.window.size.seconds",
        ],
        "the throttle for moves between log directories uses windows of a fixed length",
    ),
    (
        &["replication.quota.window.num", "replication.quota.window.size.seconds"],
        "the replication throttle uses windows of a fixed length",
    ),
    (
        &["controller.performance.always.log.threshold.ms", "controller.performance.sample.period.ms"],
        "the metrics show how long decisions take",
    ),
    (
        &[
            "controller.quorum.append.linger.ms",
            "controller.quorum.election.backoff.max.ms",
            "controller.quorum.fetch.max.bytes",
            "controller.quorum.fetch.snapshot.max.bytes",
            "controller.quorum.fetch.timeout.ms",
            "controller.quorum.request.timeout.ms",
            "controller.quorum.retry.backoff.ms",
        ],
        "the active controller sends entries to the others immediately; controller.quorum.election.timeout.ms controls when they elect a new leader",
    ),
    (&["controller.socket.timeout.ms"], "requests to controllers always time out after 10 s"),
    (
        &[
            "delete.records.purgatory.purge.interval.requests",
            "fetch.purgatory.purge.interval.requests",
            "producer.purgatory.purge.interval.requests",
            "share.fetch.purgatory.purge.interval.requests",
        ],
        "Ottla has no purgatory: waiting requests remove themselves",
    ),
    (
        &["early.start.listeners"],
        "the gRPC listener opens first, and all others open when the broker is ready",
    ),
    (
        &[
            "group.coordinator.append.linger.ms",
            "group.coordinator.background.threads",
            "group.coordinator.cached.buffer.max.bytes",
            "group.coordinator.threads",
            "share.coordinator.append.linger.ms",
            "share.coordinator.cached.buffer.max.bytes",
            "share.coordinator.threads",
        ],
        "coordinators do not have their own threads, and they combine writes without waiting",
    ),
    (
        &["group.coordinator.rebalance.protocols"],
        "only the value streams has an effect; the features group.version and share.version enable the other \
         protocols",
    ),
    (&["group.share.assignors"], "share groups have only one assignor, simple"),
    (
        &[
            "consumer.assignor.offload.enable",
            "group.consumer.assignor.offload.enable",
            "group.share.assignor.offload.enable",
            "group.streams.assignor.offload.enable",
            "share.assignor.offload.enable",
            "streams.assignor.offload.enable",
        ],
        "coordinators compute assignments without separate threads",
    ),
    (
        &[
            "group.streams.max.warmup.replicas",
            "group.streams.num.warmup.replicas",
            "streams.num.warmup.replicas",
        ],
        "there are no warm-up tasks, as in Kafka 4.4",
    ),
    (
        &[
            "internal.metadata.delete.delay.millis",
            "internal.metadata.log.segment.bytes",
            "internal.metadata.max.batch.size.in.bytes",
            "internal.segment.bytes",
            "unstable.api.versions.enable",
            "unstable.feature.versions.enable",
        ],
        "Kafka uses this setting only in tests",
    ),
    (
        &[
            "log.cleaner.io.buffer.load.factor",
            "log.cleaner.io.buffer.size",
            "offsets.load.buffer.size",
            "queued.max.request.bytes",
            "queued.max.requests",
            "replica.socket.receive.buffer.bytes",
            "share.coordinator.load.buffer.size",
            "transaction.state.log.load.buffer.size",
        ],
        "buffers have a fixed maximum size",
    ),
    (
        &["log.dir.failure.timeout.ms"],
        "a broker reports a failed directory to the controllers immediately, and stops when all of its directories have failed",
    ),
    (
        &["log.flush.start.offset.checkpoint.interval.ms"],
        "the start offset of a log is saved whenever it changes",
    ),
    (&["log.initial.task.delay.ms"], "retention and flushing start immediately"),
    (
        &[
            "metadata.log.segment.bytes",
            "metadata.log.segment.ms",
            "metadata.max.idle.interval.ms",
            "metadata.max.retention.bytes",
            "metadata.max.retention.ms",
        ],
        "the metadata is a Raft log that starts at the last snapshot; the active controller sends heartbeats instead of records",
    ),
    (
        &["metrics.num.samples", "metrics.recording.level", "metrics.sample.window.ms"],
        "Ottla exports counters and histograms at /metrics, which do not need samples",
    ),
    (
        &["offsets.topic.compression.codec", "share.coordinator.state.topic.compression.codec"],
        "coordinators write only small records and do not compress them",
    ),
    (
        &["producer.id.expiration.check.interval.ms"],
        "expired producers are removed whenever retention is checked",
    ),
    (
        &["remote.fetch.max.wait.ms"],
        "a fetch waits for tiered storage as long as its client allows, and the download goes on after the response",
    ),
    (
        &["remote.log.metadata.custom.metadata.max.bytes", "remote.log.index.file.cache."],
        "each object in tiered storage has its own small index, and brokers keep those in memory",
    ),
    (
        &[
            "remote.log.manager.expiration.thread.pool.size",
            "remote.log.manager.follower.thread.pool.size",
            "remote.log.manager.thread.pool.size",
        ],
        "remote.log.manager.copier.thread.pool.size limits uploads and deletions together",
    ),
    (
        &["remote.log.reader.max.pending.tasks"],
        "reads of tiered storage wait for their turn and are not refused",
    ),
    (
        &["remote.log.manager.copy.quota.window.", "remote.log.manager.fetch.quota.window."],
        "the throttles of tiered storage use windows of a fixed length",
    ),
    (
        &["remote.log.manager.task.retry."],
        "while tiered storage is down, a broker tries one partition in each remote.log.manager.task.interval.ms",
    ),
    (
        &[
            "sasl.login.connect.timeout.ms",
            "sasl.login.read.timeout.ms",
            "sasl.login.refresh.buffer.seconds",
            "sasl.login.refresh.min.period.seconds",
            "sasl.login.refresh.window.factor",
            "sasl.login.refresh.window.jitter",
            "sasl.login.retry.backoff.max.ms",
            "sasl.login.retry.backoff.ms",
            "sasl.oauthbearer.scope",
            "sasl.oauthbearer.token.endpoint.url",
            "sasl.oauthbearer.assertion.",
            "sasl.oauthbearer.client.credentials.",
        ],
        "nodes authenticate to each other with PLAIN, SCRAM or certificates, not with OAUTHBEARER tokens",
    ),
    (
        &["server.max.startup.time.ms"],
        "startup has no time limit; set one in systemd or Kubernetes if you need it",
    ),
    (
        &["socket.connection.setup.timeout.max.ms", "socket.connection.setup.timeout.ms"],
        "connections between nodes have a fixed timeout",
    ),
    (
        &["ssl.allow.dn.changes", "ssl.allow.san.changes"],
        "Ottla accepts any new certificate, and reads the file again when it changes",
    ),
    (&["ssl.protocol"], "ssl.enabled.protocols selects the TLS versions"),
    (
        &["unclean.leader.election.interval.ms"],
        "the controller starts an unclean election as soon as no better replica is left",
    ),
    (&["transaction.two.phase.commit.enable"], "two-phase commit (KIP-939) is not supported"),
];

/// Why a property has no effect; `None`: it has one, or its name is not known.
pub(super) fn reason(name: &str) -> Option<&'static str> {
    let is_named = |known: &str| known == name || (known.ends_with('.') && name.starts_with(known));
    let found = WITHOUT_EFFECT.iter().find(|(names, _)| names.iter().any(|known| is_named(known)));
    found.map(|(_, reason)| *reason)
}
