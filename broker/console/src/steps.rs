//! Runs work that keeps a thread busy: decompressing, decoding and hashing. One request can queue many long steps, so users take turns.

use ottla_security::turns::Turns;

use crate::peers::caller;

/// See the module.
pub(crate) struct Steps(Turns);

impl Default for Steps {
    fn default() -> Self {
        Self(Turns::for_long_steps())
    }
}

impl Steps {
    /// Runs the work in a turn of this task's caller, while other threads take over the tasks of this one.
    pub(crate) async fn compute<T>(&self, work: impl FnOnce() -> T) -> T {
        // Nobody closes the semaphores, so this does not fail.
        let _turn = self.0.take(&caller()).await;
        tokio::task::block_in_place(work)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use ottla_security::turns::Asker;

    use super::*;
    use crate::peers::CALLER;

    #[test]
    fn a_user_has_one_step_at_a_time_and_leaves_another_to_others() {
        let steps = Steps::default();
        let step = |user: &str, work: &dyn Fn()| {
            CALLER.scope(Asker::named(user), steps.compute(work)).now_or_never().is_some()
        };
        assert!(step("eve", &|| assert_eq!((step("eve", &|| ()), step("bob", &|| ())), (false, true))));
    }
}
