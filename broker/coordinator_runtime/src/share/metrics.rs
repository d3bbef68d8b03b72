//! Metrics of share groups for Prometheus.

use std::fmt::Write;

use ottla_link::Counter;

use super::ShareService;

/// Types of acknowledgement by their numbers.
const ACKNOWLEDGED: [&str; 5] = ["gap", "accept", "release", "reject", "renew"];

/// Counted since the start, for Prometheus.
#[derive(Debug, Default)]
pub struct ShareCounters {
    /// ShareFetch requests.
    pub fetches: Counter,
    /// ShareFetch requests that were refused.
    pub failed_fetches: Counter,
    /// ShareAcknowledge requests.
    pub acknowledges: Counter,
    /// ShareAcknowledge requests that were refused.
    pub failed_acknowledges: Counter,
    /// By type of acknowledgement.
    pub acknowledged: [Counter; 5],
    /// Records that members acquired.
    pub acquired_records: Counter,
    /// Records that members kept for too long.
    pub expired_locks: Counter,
    /// Sessions that ended because another client needed one and there were too many.
    pub sessions_replaced: Counter,
    /// Records written to dead-letter topics.
    pub dead_letters: Counter,
    /// Records that could not be written to a dead-letter topic.
    pub lost_dead_letters: Counter,
}

/// What there is now, for Prometheus.
#[derive(Debug)]
pub(super) struct ShareCounts {
    sessions: usize,
    session_partitions: usize,
    pub(super) partitions: usize,
    /// Offsets that members have.
    acquired: i64,
    /// Offsets that wait for their dead letters.
    archiving: i64,
}

impl ShareService {
    pub(super) fn counts(&self) -> ShareCounts {
        let (sessions, session_partitions) = self.sessions.counts();
        let live = self.partitions.all();
        ShareCounts {
            sessions,
            session_partitions,
            partitions: live.len(),
            acquired: live.iter().map(|live| live.acquired()).sum(),
            archiving: live.iter().map(|live| live.archiving()).sum(),
        }
    }

    /// The metrics of this broker's share-partitions and sessions.
    pub fn page(&self) -> String {
        let mut page = String::new();
        let ShareCounts { sessions, session_partitions, partitions, acquired, archiving } = self.counts();
        let size = |count: usize| i64::try_from(count).unwrap_or(i64::MAX);
        let gauges = [
            ("share_sessions", "Open share sessions", size(sessions)),
            ("share_session_partitions", "Partitions in open share sessions", size(session_partitions)),
            (
                "share_partitions",
                "Share partitions that this broker leads and has in memory",
                size(partitions),
            ),
            ("share_acquired_offsets", "Offsets locked by members of share groups", acquired),
            ("share_archiving_offsets", "Offsets waiting for a dead letter to be written", archiving),
        ];
        // Writing to a string cannot fail.
        for (name, help, value) in gauges {
            let _ = write!(
                page,
                "# HELP ottla_{name} {help}.\n# TYPE ottla_{name} gauge\nottla_{name} {value}\n"
            );
        }
        let counters = &self.counters;
        let counted = [
            ("share_fetches", "ShareFetch requests", &counters.fetches),
            ("share_failed_fetches", "ShareFetch requests that were refused", &counters.failed_fetches),
            ("share_acknowledges", "Partitions acknowledged by members", &counters.acknowledges),
            (
                "share_failed_acknowledges",
                "Partitions in rejected acknowledgements",
                &counters.failed_acknowledges,
            ),
            ("share_acquired_records", "Offsets delivered to members", &counters.acquired_records),
            ("share_expired_locks", "Offsets whose lock expired", &counters.expired_locks),
            (
                "share_sessions_replaced",
                "Share sessions that ended because group.share.max.share.sessions was reached and another client had fewer",
                &counters.sessions_replaced,
            ),
            ("share_dead_letters", "Records written to dead-letter topics", &counters.dead_letters),
            (
                "share_lost_dead_letters",
                "Records that share groups gave up on and whose dead letter could not be written",
                &counters.lost_dead_letters,
            ),
        ];
        for (name, help, counter) in counted {
            let value = counter.get();
            let _ = write!(
                page,
                "# HELP ottla_{name} {help}.\n# TYPE ottla_{name} counter\nottla_{name}_total {value}\n"
            );
        }
        page.push_str(
            "# HELP ottla_share_acknowledged_records Offsets that members acknowledged, by type of acknowledgement.\n\
             # TYPE ottla_share_acknowledged_records counter\n",
        );
        for (kind, counter) in ACKNOWLEDGED.iter().zip(&counters.acknowledged) {
            let value = counter.get();
            let _ = writeln!(page, "ottla_share_acknowledged_records_total{{type=\"{kind}\"}} {value}");
        }
        page.push_str("# EOF\n");
        page
    }
}
