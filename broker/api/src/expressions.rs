//! Compares names with regular expressions that clients send.
//!
//! A pattern of 60 bytes can cost many milliseconds for each name. So this work runs on a thread that serves no clients, in short
//! slices. Clients take turns, so one that sends many patterns does not delay the patterns of others. A user's patterns use at most a
//! quarter of a core, and all together half of one.
//!
//! A slice cannot end in the middle of a name, and a long one can take seconds. So one user leaves a second turn to the others.

use std::ops::Deref;
use std::time::{Duration, Instant};

use ottla_expression::Re2;
use ottla_security::turns::{Asker, Turns};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::text::Text;

/// How long one client's pattern is worked on before it is the next one's turn.
const SLICE: Duration = Duration::from_millis(20);
/// After a slice, its turn stays taken for so many times as long as it took.
const PAUSE_TIMES: u32 = 3;
/// A pattern that needs more work than this is refused.
const WORK_MAX: Duration = Duration::from_secs(2);

/// See the module.
#[derive(Debug)]
pub struct Expressions(Turns);

impl Default for Expressions {
    fn default() -> Self {
        Self(Turns::for_long_steps())
    }
}

/// Items that are being compared with a pattern.
struct Search<T, List, IsWanted> {
    pattern: Text,
    compiled: Option<Re2>,
    /// Called at the first turn: requests that wait must not hold long lists.
    list: Option<List>,
    items: std::vec::IntoIter<T>,
    is_wanted: IsWanted,
    found: Vec<T>,
    worked: Duration,
}

/// Why there is no result, with words for people.
pub type Refusal = (ErrorCode, String);

impl<T, List, IsWanted> Search<T, List, IsWanted>
where
    T: Deref<Target = str>,
    List: FnOnce() -> Result<Vec<T>, ErrorCode>,
    IsWanted: Fn(&str) -> bool,
{
    /// Works for a slice; says whether all items are compared.
    fn go_on(&mut self) -> Result<bool, Refusal> {
        let invalid = |message: String| (ErrorCode::InvalidRegularExpression, message);
        let began = Instant::now();
        let compiled = match &mut self.compiled {
            Some(compiled) => compiled,
            none => none.insert(Re2::new(&self.pattern).map_err(invalid)?),
        };
        if let Some(list) = self.list.take() {
            self.items = list().map_err(|error| (error, error.message().to_owned()))?.into_iter();
        }
        while began.elapsed() < SLICE {
            let Some(item) = self.items.next() else { return Ok(true) };
            if compiled.is_match(&item) && (self.is_wanted)(&item) {
                self.found.push(item);
            }
        }
        self.worked += began.elapsed();
        if self.worked > WORK_MAX {
            return Err(invalid("matching it against all names takes too long".to_owned()));
        }
        Ok(false)
    }
}

impl Expressions {
    /// The items of a list that match a pattern as a whole and are wanted.
    pub async fn matching<T: Deref<Target = str> + Send + 'static>(
        &self,
        asker: &Asker,
        pattern: Text,
        list: impl FnOnce() -> Result<Vec<T>, ErrorCode> + Send + 'static,
        is_wanted: impl Fn(&str) -> bool + Send + 'static,
    ) -> Result<Vec<T>, Refusal> {
        let stopping = || (ErrorCode::BrokerNotAvailable, "the node is stopping".to_owned());
        let _first = self.0.first_in_queue(asker).await.map_err(|_| stopping())?;
        let mut search = Search {
            pattern,
            compiled: None,
            list: Some(list),
            items: Vec::new().into_iter(),
            is_wanted,
            found: Vec::new(),
            worked: Duration::ZERO,
        };
        loop {
            let turn = self.0.next(asker).await.map_err(|_| stopping())?;
            let slice = tokio::task::spawn_blocking(move || {
                let began = Instant::now();
                let outcome = search.go_on();
                let pause = began.elapsed() * PAUSE_TIMES;
                // Also if the client is gone by now.
                tokio::spawn(async move {
                    tokio::time::sleep(pause).await;
                    drop(turn);
                });
                (search, outcome)
            });
            let outcome;
            (search, outcome) = slice.await.map_err(|_| stopping())?;
            if outcome? {
                return Ok(search.found);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    fn asker(host: u8) -> Asker {
        Asker::new(&ottla_security::Principal::user("alice"), [10, 0, 0, host].into())
    }

    fn names(count: usize) -> Vec<Text> {
        (0..count).map(|number| Text::from(format!("{}-{number}", "x".repeat(200)))).collect()
    }

    #[tokio::test]
    async fn names_are_found_and_nonsense_is_refused() {
        let expressions = Expressions::default();
        let names = || Ok(["a-1", "a-2", "b-1"].map(Text::from).to_vec());
        let is_wanted = |name: &str| name != "a-2";
        let found = expressions.matching(&asker(1), "a-.".into(), names, is_wanted).await;
        assert_eq!(found, Ok(vec![Text::from("a-1")]));
        let refused = expressions.matching(&asker(1), "a(".into(), names, |_| true).await;
        assert_eq!(refused.unwrap_err().0, ErrorCode::InvalidRegularExpression);
    }

    /// A stream of costly patterns from one client: others get their answers, and the work leaves most of a core free.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn costly_patterns_delay_nobody_else() {
        let expressions = Arc::new(Expressions::default());
        let flood: Vec<_> = (0..100)
            .map(|number| {
                let expressions = Arc::clone(&expressions);
                let pattern = Text::from(format!("x*x*x*y{number}"));
                tokio::spawn(async move {
                    expressions.matching(&asker(1), pattern, || Ok(names(100_000)), |_| true).await
                })
            })
            .collect();
        tokio::time::sleep(Duration::from_millis(200)).await;
        let good = asker(2);
        for _ in 0..5 {
            let asked = expressions.matching(&good, "x+-7".into(), || Ok(names(10)), |_| true);
            let found = tokio::time::timeout(Duration::from_secs(20), asked).await;
            assert_eq!(found.unwrap().unwrap().len(), 1);
        }
        assert!(
            flood.iter().filter(|one| one.is_finished()).count() < 50,
            "the others did not wait for them"
        );
        flood.iter().for_each(tokio::task::JoinHandle::abort);
    }

    #[tokio::test]
    async fn a_slice_that_does_not_end_holds_up_only_its_user() {
        let expressions = Expressions::default();
        let _slice = expressions.0.next(&asker(1)).await.unwrap();
        let bob = Asker::named("bob");
        let asked = expressions.matching(&bob, "x+-7".into(), || Ok(names(10)), |_| true);
        assert!(tokio::time::timeout(Duration::from_secs(10), asked).await.is_ok());
    }
}
