//! Slows down callers who guess passwords, without keeping out others who share their address, for example behind a proxy.
//!
//! It takes milliseconds to check a password, so only a few are checked at the same time. Each address has one login in the queue for
//! them, however many it sends. Addresses from which nobody has signed in yet have two together.
//!
//! | a login | waits |
//! |---|---|
//! | with a password that was right before, at this address | not at all |
//! | of a user who has failed often at this address | longer after each failure, one attempt after another |
//! | of another user at an address with many failures | until the one place of such addresses is free |
//! | any other | until a place is free |

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ottla_link::log_limit::LogLimit;
use ottla_security::entrance::network;
use ottla_security::failures::Failures;
use ottla_security::regulars::Regulars;
use ottla_security::turns::Turns;
use parking_lot::Mutex;
use ring::hmac;
use ring::rand::{SecureRandom, SystemRandom};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use super::login::LoginError;

/// Passwords that are checked at the same time.
const PLACES: usize = 2;
/// How many of these places addresses with many failures can use together.
const PLACES_OF_GUESSERS: usize = 1;
/// If a login has to wait longer than this for its turn, it is refused, and the user can try again.
const TURN_MAX: Duration = Duration::from_secs(5);
/// The shortest delay after a wrong password, whatever the listeners use.
pub(super) const FAILURE_DELAY_MIN: Duration = Duration::from_millis(100);
/// Right passwords that are remembered. When there are more, the one that was used longest ago is forgotten.
const RIGHT_MAX: usize = 4096;
const KEY_BYTES: usize = 32;

/// Stands for a user, a password and what it was checked against. If the user's credentials change, the seal does too.
pub(super) type Seal = [u8; KEY_BYTES];

/// A user at an address. Names can be long, so their hashes are kept.
type Source = (IpAddr, u64);

/// See the module.
pub(super) struct Guesses {
    /// Only its queues are used, one for each address.
    addresses: Turns,
    places: Semaphore,
    places_of_guessers: Semaphore,
    by_user: Mutex<Failures<Source>>,
    by_address: Mutex<Failures<IpAddr>>,
    names: RandomState,
    /// Seals are made with it; `None`: there were no random bytes, and no password is remembered.
    key: Option<hmac::Key>,
    /// Seals of right passwords, and when they were last used.
    right: Mutex<HashMap<(IpAddr, Seal), Instant>>,
}

/// The right to check a password now.
pub(super) struct Turn<'a> {
    _place: SemaphorePermit<'a>,
    _place_of_guessers: Option<SemaphorePermit<'a>>,
    _first_of_address: OwnedSemaphorePermit,
}

impl Default for Guesses {
    fn default() -> Self {
        let mut key = [0; KEY_BYTES];
        let key = SystemRandom::new().fill(&mut key).is_ok().then(|| hmac::Key::new(hmac::HMAC_SHA256, &key));
        if key.is_none() {
            static FAILED: LogLimit = LogLimit::of_troubles();
            if let Some(left_out) = FAILED.line(&()) {
                tracing::warn!(
                    left_out,
                    "cannot get random bytes, so the HTTP ports check the password again for every request"
                );
            }
        }
        Self {
            addresses: Turns::new(PLACES, 1),
            places: Semaphore::new(PLACES),
            places_of_guessers: Semaphore::new(PLACES_OF_GUESSERS),
            by_user: Mutex::default(),
            by_address: Mutex::default(),
            names: RandomState::new(),
            key,
            right: Mutex::default(),
        }
    }
}

impl Guesses {
    /// Waits for a turn to check a password.
    pub(super) async fn turn(&self, address: IpAddr, user: &str) -> Result<Turn<'_>, LoginError> {
        let turn = self.any_turn(address).await?;
        let pause = self.by_user.lock().pause(self.source(address, user), Instant::now(), TURN_MAX);
        let pause = pause.ok_or(LoginError::Busy(
            "too many failed logins for this user from this address: wait a minute",
        ))?;
        if pause.is_zero() {
            return Ok(turn);
        }
        drop(turn);
        tokio::time::sleep(pause).await;
        self.any_turn(address).await
    }

    async fn any_turn(&self, address: IpAddr) -> Result<Turn<'_>, LoginError> {
        let both = async {
            let asker = Regulars::of_process().asker(address);
            let first = self.addresses.first_in_queue(&asker).await?;
            // Only now: the logins that were ahead of this one may have failed.
            let is_guessing = self.by_address.lock().is_guessing(network(address), Instant::now());
            let of_guessers = if is_guessing { Some(self.places_of_guessers.acquire().await?) } else { None };
            let _first_of_user = self.addresses.first_of_user(&asker).await?;
            Ok(Turn {
                _place: self.places.acquire().await?,
                _place_of_guessers: of_guessers,
                _first_of_address: first,
            })
        };
        let turn: Result<Result<_, tokio::sync::AcquireError>, _> =
            tokio::time::timeout(TURN_MAX, both).await;
        turn.ok().and_then(Result::ok).ok_or(LoginError::Busy("too many logins at the same time"))
    }

    fn source(&self, address: IpAddr, user: &str) -> Source {
        (network(address), self.names.hash_one(user))
    }

    /// A password was wrong. Call this before the turn ends, so that the next attempt already waits for it.
    pub(super) fn failed(&self, address: IpAddr, user: &str) {
        let now = Instant::now();
        self.by_user.lock().count(self.source(address, user), FAILURE_DELAY_MIN, now);
        self.by_address.lock().count(network(address), FAILURE_DELAY_MIN, now);
    }

    /// The seal of some parts, which may be secret.
    pub(super) fn seal<'a>(&self, parts: impl IntoIterator<Item = &'a [u8]>) -> Option<Seal> {
        let mut context = hmac::Context::with_key(self.key.as_ref()?);
        for part in parts {
            context.update(&part.len().to_be_bytes());
            context.update(part);
        }
        context.sign().as_ref().try_into().ok()
    }

    /// Whether a login was right before, and nothing has changed since. It must come from the same address: this answer takes no turn,
    /// so anybody else could try passwords against it at full speed.
    pub(super) fn was_right(&self, address: IpAddr, seal: Option<&Seal>) -> bool {
        let mut right = self.right.lock();
        let used = seal.and_then(|seal| right.get_mut(&(address, *seal)));
        used.map(|used| *used = Instant::now()).is_some()
    }

    /// A password was right.
    pub(super) fn succeeded(&self, address: IpAddr, seal: Option<Seal>) {
        let Some(seal) = seal else { return };
        let mut right = self.right.lock();
        if right.len() >= RIGHT_MAX
            && let Some(oldest) = right.iter().min_by_key(|(_, used)| **used).map(|(seal, _)| *seal)
        {
            right.remove(&oldest);
        }
        right.insert((address, seal), Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PROXY: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));
    /// Long enough for any turn that is free.
    const SOON: Duration = Duration::from_secs(1);

    async fn is_soon(guesses: &Guesses, address: IpAddr, user: &str) -> bool {
        matches!(tokio::time::timeout(SOON, guesses.turn(address, user)).await, Ok(Ok(_)))
    }

    #[tokio::test]
    async fn who_guesses_one_password_does_not_keep_out_others_at_the_same_address() {
        let guesses = Guesses::default();
        for _ in 0..30 {
            guesses.failed(PROXY, "bob");
        }
        assert!(is_soon(&guesses, PROXY, "bob").await, "the first after a while");
        assert!(!is_soon(&guesses, PROXY, "bob").await);
        for user in ["alice", "carol", "alice"] {
            assert!(is_soon(&guesses, PROXY, user).await);
        }
        assert!(is_soon(&guesses, IpAddr::from([10, 0, 0, 2]), "bob").await);
    }

    #[tokio::test]
    async fn who_guesses_many_users_leaves_a_place_to_other_addresses() {
        let guesses = Guesses::default();
        for number in 0..30 {
            guesses.failed(PROXY, &format!("user-{number}"));
        }
        let turn = guesses.turn(PROXY, "one").await;
        assert!(turn.is_ok() && !is_soon(&guesses, PROXY, "another").await);
        assert!(is_soon(&guesses, IpAddr::from([10, 0, 0, 2]), "alice").await);
        drop(turn);
        assert!(is_soon(&guesses, PROXY, "another").await);
    }

    #[tokio::test]
    async fn a_burst_of_guesses_from_many_addresses_puts_one_of_each_ahead_of_another_login() {
        let (guesses, checked) = (Guesses::default(), Mutex::new(0));
        let guess = async |number: u32| {
            let (address, user) =
                (IpAddr::from([10, 1, 0, number.to_le_bytes()[0] % 20]), number.to_string());
            let _turn = guesses.turn(address, &user).await;
            tokio::task::yield_now().await;
            guesses.failed(address, &user);
            *checked.lock() += 1;
        };
        let burst = futures_util::future::join_all((0..2_000).map(guess));
        let alice = async { guesses.turn(PROXY, "alice").await.map(|_turn| *checked.lock()) };
        let (_, ahead) = tokio::join!(biased; tokio::task::unconstrained(burst), alice);
        assert!(matches!(ahead, Ok(..=100)), "{:?}", ahead.ok());
    }

    #[test]
    fn a_right_password_is_remembered_until_something_changes() {
        let guesses = Guesses::default();
        let seal = |parts: &[&str]| guesses.seal(parts.iter().map(|part| part.as_bytes()));
        let right = seal(&["alice", "secret", "key"]);
        assert!(!guesses.was_right(PROXY, right.as_ref()));
        guesses.succeeded(PROXY, right);
        assert!(guesses.was_right(PROXY, right.as_ref()));
        assert!(!guesses.was_right(IpAddr::from([10, 0, 0, 2]), right.as_ref()));
        for other in
            [&["alice", "secret", "new key"][..], &["alice", "secretkey"], &["alice", "other", "key"]]
        {
            assert!(!guesses.was_right(PROXY, seal(other).as_ref()));
        }
        for number in 0..RIGHT_MAX * 2 {
            guesses.succeeded(PROXY, seal(&[&number.to_string()]));
        }
        assert_eq!(guesses.right.lock().len(), RIGHT_MAX);
    }
}
