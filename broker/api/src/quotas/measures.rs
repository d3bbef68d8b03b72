//! The measures of a quota, with a limit on their number. Clients make up their client IDs, and each can have its own measure.
//!
//! A measure counts for the user who needed it first. When there is no room for another one, all further keys of that user share one
//! measure, which no other user has.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::Hash;

/// Measures that are kept, besides one shared measure for each user.
const MEASURES_MAX: usize = 100_000;
/// Measures of one user.
const MEASURES_OF_USER_MAX: usize = 10_000;
/// Time between two searches for idle measures, in milliseconds. All clients with a quota wait during a search.
const SWEEP_PAUSE_MS: u64 = 1_000;

/// See the module.
pub(super) struct Measures<Key, User, Measure> {
    by_key: HashMap<Key, (User, Measure)>,
    /// How many of these each user has.
    counts: HashMap<User, usize>,
    shared: HashMap<User, Measure>,
    of_user_max: usize,
    /// A key has found no room since the last search.
    is_crowded: bool,
    sweep_due_ms: u64,
}

impl<Key, User, Measure> Default for Measures<Key, User, Measure> {
    fn default() -> Self {
        Self {
            by_key: HashMap::new(),
            counts: HashMap::new(),
            shared: HashMap::new(),
            of_user_max: MEASURES_OF_USER_MAX,
            is_crowded: false,
            sweep_due_ms: 0,
        }
    }
}

impl<Key, Measure> Measures<Key, (), Measure> {
    /// For clients that have not signed in yet.
    pub(super) fn without_users() -> Self {
        Self { of_user_max: MEASURES_MAX, ..Self::default() }
    }
}

impl<Key: Eq + Hash, User: Eq + Hash + Clone, Measure: Default> Measures<Key, User, Measure> {
    /// The measure that counts for a key. `user` is only called if the key has none of its own yet.
    pub(super) fn entry(
        &mut self,
        key: Key,
        user: impl FnOnce() -> User,
        now_ms: u64,
        is_idle: impl Fn(&Measure) -> bool,
    ) -> &mut Measure {
        if self.is_crowded && now_ms >= self.sweep_due_ms {
            (self.is_crowded, self.sweep_due_ms) = (false, now_ms.saturating_add(SWEEP_PAUSE_MS));
            self.remove(|_, measure| is_idle(measure));
            self.shared.retain(|_, measure| !is_idle(measure));
        }
        let is_full = self.by_key.len() >= MEASURES_MAX;
        let vacant = match self.by_key.entry(key) {
            Entry::Occupied(known) => return &mut known.into_mut().1,
            Entry::Vacant(vacant) => vacant,
        };
        let user = user();
        if is_full || self.counts.get(&user).is_some_and(|count| *count >= self.of_user_max) {
            self.is_crowded = true;
            return self.shared.entry(user).or_default();
        }
        *self.counts.entry(user.clone()).or_default() += 1;
        &mut vacant.insert((user, Measure::default())).1
    }

    /// The same, if there is one already.
    pub(super) fn get_mut(&mut self, key: &Key, user: &User) -> Option<&mut Measure> {
        self.by_key.get_mut(key).map(|(_, measure)| measure).or_else(|| self.shared.get_mut(user))
    }

    /// Keeps only the measures of these keys. The shared ones start from zero, because their keys are not known.
    pub(super) fn retain(&mut self, is_kept: impl Fn(&Key) -> bool) {
        self.remove(|key, _| !is_kept(key));
        self.shared.clear();
    }

    fn remove(&mut self, is_removed: impl Fn(&Key, &Measure) -> bool) {
        for (_, (user, _)) in self.by_key.extract_if(|key, (_, measure)| is_removed(key, measure)) {
            if let Some(count) = self.counts.get_mut(&user) {
                *count -= 1;
            }
        }
        self.counts.retain(|_, count| *count > 0);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn made_up_client_ids_fill_neither_the_memory_nor_the_measure_of_another_user() {
        let mut measures = Measures::<usize, usize, usize>::default();
        let users = MEASURES_MAX / MEASURES_OF_USER_MAX;
        let keys = MEASURES_OF_USER_MAX + 5;
        for user in 0..users {
            for key in 0..keys {
                *measures.entry(user * keys + key, || user, 0, |_| false) += 1;
            }
            assert_eq!((measures.counts[&user], measures.shared[&user]), (MEASURES_OF_USER_MAX, 5));
        }
        assert_eq!(*measures.entry(usize::MAX, || users, 0, |_| false), 0);
        assert_eq!(measures.by_key.len(), MEASURES_MAX);
        assert_eq!(measures.get_mut(&usize::MAX, &0), Some(&mut 5));
    }

    #[test]
    fn idle_measures_are_looked_for_once_a_second_and_make_room() {
        let mut measures = Measures::<usize, &str, usize>::default();
        let looks = Cell::new(0);
        for key in 0..MEASURES_OF_USER_MAX + 100 {
            let is_idle = |_: &usize| {
                looks.set(looks.get() + 1);
                false
            };
            *measures.entry(key, || "eve", SWEEP_PAUSE_MS - 1, is_idle) += 1;
        }
        assert_eq!(looks.get(), MEASURES_OF_USER_MAX + 1);
        *measures.entry(usize::MAX, || "eve", 2 * SWEEP_PAUSE_MS, |_| true) += 1;
        assert_eq!((measures.by_key.len(), measures.counts["eve"], measures.shared.len()), (1, 1, 0));
    }
}
