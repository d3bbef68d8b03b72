//! The page of `/metrics`, built for all callers together.
//!
//! With thousands of partitions, a page takes long to build. So only one is built at a time, on a thread that serves no clients, and
//! callers get the same page for ten times as long as that took. Even many callers in a loop cost at most a tenth of a core, and on
//! a small node everybody gets a fresh page.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_link::NodeStatus;
use tokio::sync::Mutex;

/// How many times as long as it took to build, a page is good for others.
const REUSED_TIMES: u32 = 10;
/// A page that took longer than a tenth of this has waited for a disk. Its figures must not stay for many minutes.
const REUSED_MAX: Duration = Duration::from_secs(60);

/// See the module.
#[derive(Default)]
pub(crate) struct MetricsPage {
    last: Arc<Mutex<Last>>,
}

#[derive(Default)]
struct Last {
    full: Option<Bytes>,
    /// For those who may not see names.
    nameless: Option<Bytes>,
    reused_until: Option<Instant>,
}

impl MetricsPage {
    /// The page, with the names of topics, groups and clients or without. `None`: it could not be built.
    pub(crate) async fn get(&self, status: &Arc<NodeStatus>, with_names: bool) -> Option<Bytes> {
        let mut last = Arc::clone(&self.last).lock_owned().await;
        if last.reused_until.is_none_or(|until| Instant::now() >= until) {
            *last = Last::default();
        }
        let known = if with_names { &last.full } else { &last.nameless };
        if known.is_some() {
            return known.clone();
        }
        let status = Arc::clone(status);
        // The thread has the lock, even if the caller goes away: otherwise the next one would begin another page beside it.
        let building = tokio::task::spawn_blocking(move || last.build(&status, with_names));
        building.await.ok()
    }
}

impl Last {
    fn build(&mut self, status: &NodeStatus, with_names: bool) -> Bytes {
        let began = Instant::now();
        let full = self.full.get_or_insert_with(|| status.metrics().into()).clone();
        let page = if with_names {
            full
        } else {
            let text = std::str::from_utf8(&full).unwrap_or_default();
            self.nameless.insert(without_names(text).into()).clone()
        };
        let until = Instant::now() + reused_for(began.elapsed());
        self.reused_until = Some(self.reused_until.unwrap_or(until).max(until));
        page
    }
}

fn reused_for(took: Duration) -> Duration {
    (took * REUSED_TIMES).min(REUSED_MAX)
}

/// Labels that hold names of users' things.
const NAMES: [&str; 3] = ["topic", "group", "client_id"];
/// Says that series are missing, so that nobody takes their absence for good news.
const HIDDEN: &str = "# HELP ottla_metrics_names_hidden Metrics with the names of topics, groups or clients \
                      are hidden because you do not have permission to see them.\n# TYPE \
                      ottla_metrics_names_hidden gauge\nottla_metrics_names_hidden 1\n# EOF\n";

/// The page for somebody who may not know what topics, groups and clients there are.
fn without_names(page: &str) -> String {
    let names = |line: &&str| {
        let labels = line.split_once('{').filter(|_| !line.starts_with('#')).map_or("", |(_, labels)| labels);
        // Quotes within a value have a backslash in front: this is never part of one.
        NAMES.iter().any(|name| {
            let label = format!("{name}=\"");
            labels.starts_with(&label) || labels.contains(&format!(",{label}"))
        })
    };
    let kept = page.trim_end_matches("# EOF\n").split_inclusive('\n').filter(|line| !names(line));
    kept.collect::<String>() + HIDDEN
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use super::*;

    /// A node whose page takes this long, and how often it was built.
    fn node(took: Duration) -> (Arc<NodeStatus>, Arc<AtomicU32>) {
        let (status, built) = (NodeStatus::new(), Arc::new(AtomicU32::new(0)));
        let counted = Arc::clone(&built);
        status.add_metrics(move || {
            std::thread::sleep(took);
            format!("a{{topic=\"t\"}} 1\nb {}\n# EOF\n", counted.fetch_add(1, Ordering::Relaxed))
        });
        (status, built)
    }

    #[tokio::test]
    async fn callers_in_a_loop_share_a_page() {
        let (status, built) = node(Duration::from_millis(200));
        let page = Arc::new(MetricsPage::default());
        let callers = (0..50).map(|number| {
            let (status, page) = (Arc::clone(&status), Arc::clone(&page));
            tokio::spawn(async move { page.get(&status, number % 2 == 0).await.unwrap() })
        });
        for (number, caller) in callers.collect::<Vec<_>>().into_iter().enumerate() {
            let text = caller.await.unwrap();
            let text = std::str::from_utf8(&text).unwrap();
            assert_eq!((text.contains("topic="), text.contains("b 0")), (number % 2 == 0, true), "{text}");
        }
        assert_eq!(built.load(Ordering::Relaxed), 1);
    }

    #[tokio::test]
    async fn callers_that_go_away_do_not_begin_more_pages_and_the_next_page_is_fresh() {
        let (status, built) = node(Duration::from_millis(50));
        let page = MetricsPage::default();
        for _ in 0..20 {
            let _ = tokio::time::timeout(Duration::from_millis(1), page.get(&status, true)).await;
        }
        assert!(page.get(&status, true).await.is_some());
        assert_eq!(built.load(Ordering::Relaxed), 1);
        let renewed = async {
            while page.get(&status, true).await.unwrap().ends_with(b"b 0\n# EOF\n") {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(Duration::from_secs(60), renewed).await.unwrap();
    }

    #[test]
    fn a_page_that_has_waited_for_a_disk_is_fresh_again_within_a_minute() {
        assert_eq!([1, 60].map(|took| reused_for(Duration::from_secs(took)).as_secs()), [10, 60]);
    }

    #[test]
    fn series_with_names_are_left_out_and_it_is_said() {
        let page = "# HELP a topic=\"x\"\na{topic=\"merger\",partition=\"0\"} 1\na{api=\"Fetch\"} 2\nb{type=\"x\",group=\"g\"} 3\n\
                    c{client_id=\"x\"} 4\nd 5\ne{x=\",topic=\\\"y\"} 6\n# EOF\n";
        let kept = without_names(page);
        assert!(
            kept.starts_with(
                "# HELP a topic=\"x\"\na{api=\"Fetch\"} 2\nd 5\ne{x=\",topic=\\\"y\"} 6\n# HELP"
            ),
            "{kept}"
        );
        assert!(kept.ends_with("ottla_metrics_names_hidden 1\n# EOF\n"));
    }
}
