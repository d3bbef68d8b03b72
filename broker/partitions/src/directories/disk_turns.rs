//! Lets topics take turns with work that waits for a disk. One small request can leave thousands of partitions with something to sync, and
//! a partition of another topic must not wait behind all of them.

use ottla_link::control_runtime::on_disk;
use ottla_security::turns::{Asker, Turns};
use tokio::task::JoinError;
use uuid::Uuid;

/// So many files are synced side by side. The file system can bring them to the disk with one commit of its journal.
const THREADS_MAX: usize = 8;

/// The turns for one kind of work in one log directory.
#[derive(Debug)]
pub(crate) struct DiskTurns(Turns);

impl Default for DiskTurns {
    /// A topic can have all threads, but only as many of its partitions as there are threads are ever ahead of another topic.
    fn default() -> Self {
        Self(Turns::new(THREADS_MAX, THREADS_MAX))
    }
}

impl DiskTurns {
    /// Runs work on a blocking thread when it is the topic's turn.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        topic_id: Uuid,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        // Nobody closes the semaphores, so this does not fail.
        let _turn = self.0.take(&Asker::named(topic_id.to_string())).await;
        on_disk(work).await
    }

    /// Stands for a disk that is busy until the result is dropped.
    #[cfg(test)]
    pub(crate) async fn take_all(&self) -> Vec<ottla_security::turns::Taken> {
        let nobody = Asker::default();
        futures_util::future::try_join_all((0..THREADS_MAX).map(|_| self.0.next(&nobody))).await.unwrap()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[tokio::test]
    async fn a_small_topic_does_not_wait_for_all_partitions_of_a_large_one() {
        let turns = DiskTurns::default();
        let busy = turns.take_all().await;
        let work = |topic| Box::pin(tokio::task::unconstrained(turns.run(Uuid::from_u128(topic), || ())));
        let (mut large, mut small) = ((0..100).map(|_| work(1)).collect::<Vec<_>>(), work(2));
        for waiting in large.iter_mut().chain([&mut small]) {
            assert!(waiting.now_or_never().is_none());
        }
        drop(busy);
        // The other partitions of the large topic are not polled: if one of them got a turn, it would keep it.
        for first in large.drain(..THREADS_MAX) {
            first.await.unwrap();
        }
        tokio::time::timeout(std::time::Duration::from_secs(60), small).await.unwrap().unwrap();
    }
}
