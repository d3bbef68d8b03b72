//! One term of a coordinator: the state machine of a partition that this broker leads, and the check whether it can answer.
//!
//! A coordinator that is cut off does not learn that another one leads, and its state gets old. An old committed offset makes a
//! job copy records twice, and an old epoch fences a healthy producer. So every answer goes through this module, and only while
//! no other broker can lead. Otherwise the answer is NOT_COORDINATOR. There are two ways to answer:
//!
//! - [`Term::answer`] for questions: it reads the state machine first and then checks the right to answer. So the answer was
//!   correct at some moment between the question and the answer, even if this thread was paused in between.
//! - [`Term::tell`] for replies to commands. Replies that a committed record has proven use [`Term::tell_committed`], because the
//!   commit itself needed the leadership.
//!
//! A coordinator that is replaced while it runs and has its lease can still answer. The next leader commits nothing before this
//! broker has applied the change or its lease has ended (`broker/replica/src/predecessors.rs`), so until then the answers are up
//! to date.

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;

use ottla_coordinator::group::RequestToken;
use ottla_link::simulation::{Rule, is_off};
use ottla_metadata::image::LeaderEpoch;
use ottla_wire::error_code::ErrorCode;
use tokio::sync::oneshot;

use ottla_partitions::Partition;

/// How far a term has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The partition is being read, or not all of that is committed yet.
    Loading,
    /// Commands are carried out.
    Serving,
    /// Another leads.
    Resigned,
}

/// See the module. `R`: replies to commands that come later.
pub struct Term<M, R = Infallible> {
    partition: Arc<Partition>,
    leader_epoch: LeaderEpoch,
    phase: Phase,
    machine: M,
    waiting: HashMap<RequestToken, oneshot::Sender<R>>,
    next_token: u64,
}

impl<M, R> Term<M, R> {
    /// Begins with an empty machine: the partition is to be read yet.
    pub fn new(partition: Arc<Partition>, leader_epoch: LeaderEpoch, empty: M) -> Self {
        Self {
            partition,
            leader_epoch,
            phase: Phase::Loading,
            machine: empty,
            waiting: HashMap::new(),
            next_token: 0,
        }
    }

    /// The partition is read, and all of that is committed; false: the term is over.
    pub fn serve(&mut self, loaded: M) -> bool {
        if self.is_resigned() {
            return false;
        }
        self.machine = loaded;
        self.phase = Phase::Serving;
        true
    }

    /// Another leads.
    pub fn resign(&mut self) -> &mut M {
        self.phase = Phase::Resigned;
        &mut self.machine
    }

    /// Answers all waiting requests with NOT_COORDINATOR.
    pub fn send_away(&mut self) {
        self.waiting.clear();
    }

    /// Whether this leadership is over.
    pub fn is_resigned(&self) -> bool {
        self.phase == Phase::Resigned
    }

    /// Whether commands are carried out, or what is to be answered instead.
    pub fn check(&self) -> Result<(), ErrorCode> {
        match self.phase {
            Phase::Loading => Err(ErrorCode::CoordinatorLoadInProgress),
            Phase::Serving => Ok(()),
            Phase::Resigned => Err(ErrorCode::NotCoordinator),
        }
    }

    /// The machine, for its steps and settings. What it says goes out by this term only.
    pub fn machine(&mut self) -> &mut M {
        &mut self.machine
    }

    /// Whether nobody else can lead the partition at this moment.
    pub fn check_leads(&self) -> Result<(), ErrorCode> {
        if self.partition.leads_undisputed(self.leader_epoch) || is_off(Rule::LeaseForAnswers) {
            Ok(())
        } else {
            Err(ErrorCode::NotCoordinator)
        }
    }

    /// Answers a question.
    pub fn answer<T>(&self, read: impl FnOnce(&M) -> Result<T, ErrorCode>) -> Result<T, ErrorCode> {
        self.check()?;
        let answer = read(&self.machine);
        self.check_leads()?;
        answer
    }

    /// A command whose reply comes by the channel; closed without one it means NOT_COORDINATOR.
    pub fn expect(&mut self) -> (RequestToken, oneshot::Receiver<R>) {
        let token = RequestToken(self.next_token);
        self.next_token += 1;
        let (sender, receiver) = oneshot::channel();
        self.waiting.insert(token, sender);
        (token, receiver)
    }

    /// Sends replies that rest on what the machine knows.
    pub fn tell(&mut self, replies: Vec<(RequestToken, R)>) {
        if replies.is_empty() {
            return;
        }
        if self.is_resigned() || self.check_leads().is_ok() {
            return self.tell_committed(replies);
        }
        for (token, _) in replies {
            self.waiting.remove(&token);
        }
    }

    /// Sends replies that a commit has just proven.
    pub fn tell_committed(&mut self, replies: Vec<(RequestToken, R)>) {
        for (token, reply) in replies {
            if let Some(sender) = self.waiting.remove(&token) {
                // The client may be gone.
                drop(sender.send(reply));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla_link::Grant;
    use ottla_partitions::ReplicaManager;
    use ottla_test_images::{TOPIC, image};

    use super::*;
    use crate::test_replicas::led;

    struct Node {
        /// Its machine is a number.
        term: Term<i32, i32>,
        replicas: Arc<ReplicaManager>,
        grant: Arc<Grant>,
        _dir: tempfile::TempDir,
    }

    fn node() -> Node {
        let dir = tempfile::tempdir().unwrap();
        let (replicas, grant) = led(dir.path());
        let mut term = Term::new(replicas.by_name(TOPIC, 0).unwrap(), LeaderEpoch(5), 0);
        assert_eq!(term.answer(|known| Ok(*known)), Err(ErrorCode::CoordinatorLoadInProgress));
        assert!(term.serve(7));
        Node { term, replicas, grant, _dir: dir }
    }

    impl Node {
        fn told(&self) -> Result<i32, ErrorCode> {
            self.term.answer(|known| Ok(*known))
        }

        /// What a command's reply is without a commit, and with one.
        fn replies(&mut self) -> (Option<i32>, Option<i32>) {
            let (known, mut from_known) = self.term.expect();
            let (committed, mut from_commit) = self.term.expect();
            self.term.tell(vec![(known, 1)]);
            self.term.tell_committed(vec![(committed, 2)]);
            (from_known.try_recv().ok(), from_commit.try_recv().ok())
        }
    }

    #[test]
    fn who_may_have_been_replaced_tells_nothing_of_what_it_knows() {
        let mut node = node();
        assert_eq!((node.told(), node.replies()), (Ok(7), (Some(1), Some(2))));
        node.grant.lose_lease();
        assert_eq!((node.told(), node.replies()), (Err(ErrorCode::NotCoordinator), (None, Some(2))));
        let refused = node.term.answer(|_| Err::<i32, _>(ErrorCode::ProducerFenced));
        assert_eq!(refused, Err(ErrorCode::NotCoordinator), "an error is an answer, too");
        node.grant.renew_lease(u64::MAX);
        assert_eq!((node.told(), node.replies()), (Ok(7), (Some(1), Some(2))));
    }

    /// The image is applied to the replicas first: the term does not know yet that it is over.
    #[test]
    fn a_term_that_is_over_tells_nothing_even_if_the_same_broker_leads_again() {
        let mut node = node();
        node.replicas.apply_image(&image(1, 1, 2, (6, 1), &[1, 2]), None);
        assert_eq!((node.told(), node.replies()), (Err(ErrorCode::NotCoordinator), (None, Some(2))));
        node.replicas.apply_image(&image(1, 1, 1, (7, 2), &[1, 2]), None);
        assert_eq!(node.told(), Err(ErrorCode::NotCoordinator), "another has led in between");
        node.term.resign();
        assert_eq!(node.told(), Err(ErrorCode::NotCoordinator));
        assert!(!node.term.serve(8));
    }

    /// Heartbeats may be answered while the metadata, in which another leads, is still on its way.
    #[test]
    fn a_lease_that_is_renewed_counts_when_the_metadata_is_applied() {
        let node = node();
        node.grant.applied(40);
        node.grant.lose_lease();
        assert!(node.grant.renew_lease_as_of(u64::MAX, 42));
        assert!(node.grant.now().has_lease());
        assert_eq!(node.told(), Err(ErrorCode::NotCoordinator));
        node.grant.applied(41);
        assert_eq!(node.told(), Err(ErrorCode::NotCoordinator));
        node.grant.applied(42);
        assert_eq!(node.told(), Ok(7));
        assert!(!node.grant.renew_lease_as_of(u64::MAX, 50));
        assert_eq!(node.told(), Ok(7), "by the lease before");
    }

    /// The controller lets others lead soon after a session broke, while the lease of who lives and is cut off runs on.
    #[test]
    fn without_a_session_a_lease_is_not_enough() {
        let node = node();
        node.grant.session_ends();
        let began = std::time::Instant::now();
        while node.told().is_ok() {
            assert!(began.elapsed() < Duration::from_secs(20));
            std::thread::sleep(Duration::from_millis(5));
        }
        assert!(node.grant.now().has_lease());
        assert_eq!(node.told(), Err(ErrorCode::NotCoordinator));
        node.grant.renew_lease(u64::MAX);
        assert_eq!(node.told(), Ok(7));
    }
}
