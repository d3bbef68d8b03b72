//! What the operating system seems to be to simulated brokers: its clocks, its random numbers, and what its disks have synced.
//!
//! The binary `ottla-simulation` replaces some functions of the C library with the ones here (`src/c_library.rs`). So the standard
//! library, tokio and every other crate follow the seed without knowing it: timers, the order of hash maps, the branch that `select!`
//! tries first. This state belongs to the whole process, and so do some counters of tokio. That is why a process runs only one seed.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, SystemTime};

use super::random::Random;

/// Wall clocks show something behind this.
const WALL_US: u64 = 1_700_000_000_000_000;
/// Those of two machines are apart by so much.
const WALL_APART_US: u64 = 137_000;

static SEED: OnceLock<u64> = OnceLock::new();
/// The machine that is running.
static MACHINE: Mutex<Machine> = Mutex::new(Machine { now_us: 0, broker: 0, drift_ppm: 0 });
/// The bytes of a file that survive a power failure.
static SYNCED: Mutex<BTreeMap<FileId, u64>> = Mutex::new(BTreeMap::new());
static CRASH: Mutex<Option<Crash>> = Mutex::new(None);
static PROBLEM: Mutex<Option<String>> = Mutex::new(None);

thread_local! {
    /// A broker opens and closes its logs on other threads and waits for them. They must not draw from one stream in any order.
    static RANDOM: RefCell<Option<Random>> = const { RefCell::new(None) };
}

#[derive(Clone, Copy)]
struct Machine {
    now_us: u64,
    broker: u32,
    /// Parts in a million by which its clock runs too fast.
    drift_ppm: u64,
}

/// The inode and the creation time. File systems on disks give the inode of a deleted file to a new one.
type FileId = (u64, Option<SystemTime>);

fn id_of(file: &Metadata) -> FileId {
    (file.ino(), file.created().ok())
}

/// A process is to end in the middle of its work on a disk.
struct Crash {
    changes_left: u64,
    disk: PathBuf,
    copy: PathBuf,
}

/// These are the standard library's locks, because those of `parking_lot` read the clock.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// From now on, the seed decides. False: this program does not replace the C library, or has run a seed before.
pub(super) fn take_over(seed: u64) -> bool {
    if SEED.set(seed).is_err() {
        return false;
    }
    // Both ask the system in their own way.
    let _ = uuid::Uuid::new_v4();
    let follows_seed = RANDOM.with_borrow(Option::is_some);
    follows_seed && SystemTime::now() == SystemTime::UNIX_EPOCH + Duration::from_micros(WALL_US)
}

/// The clocks are those of this broker's machine from now on.
pub(super) fn switch_to(now_us: u64, broker: i32, drift_ppm: u64) {
    *lock(&MACHINE) = Machine { now_us, broker: broker.unsigned_abs(), drift_ppm };
}

/// The simulated time, and the broker that is running.
pub fn running() -> (u64, u32) {
    let machine = lock(&MACHINE);
    (machine.now_us, machine.broker)
}

/// What the wall clock or the monotonic clock shows. `None`: no seed runs.
pub fn time(is_wall: bool) -> Option<Duration> {
    SEED.get()?;
    let Machine { now_us, broker, drift_ppm } = *lock(&MACHINE);
    let ahead_us = if is_wall { WALL_US + u64::from(broker) * WALL_APART_US } else { 0 };
    Some(Duration::from_micros(now_us + now_us * drift_ppm / 1_000_000 + ahead_us))
}

/// Fills a buffer with random bytes. False: no seed runs.
pub fn fill_random(bytes: &mut [u8]) -> bool {
    let Some(seed) = SEED.get() else { return false };
    RANDOM.with_borrow_mut(|random| {
        let random = random.get_or_insert_with(|| Random::new(*seed, 13));
        bytes.fill_with(|| random.draw().to_le_bytes()[0]);
    });
    true
}

/// A file of this length was synced.
pub fn note_sync(file: &Metadata, length: u64) {
    lock(&SYNCED).insert(id_of(file), length);
}

/// A file was cut to this length.
pub fn note_cut(file: &Metadata, length: u64) {
    lock(&SYNCED).entry(id_of(file)).and_modify(|synced| *synced = length.min(*synced));
}

pub(super) fn synced_bytes(file: &Metadata) -> u64 {
    lock(&SYNCED).get(&id_of(file)).copied().unwrap_or(0)
}

/// A directory is about to be created or to get its topic id, or something is about to be renamed.
pub fn before_new_name() {
    let mut crash = lock(&CRASH);
    if let Some(Crash { disk, copy, .. }) = crash.take_if(|crash| crash.changes_left == 0) {
        drop(crash);
        copy_files(&disk, &copy);
    } else if let Some(crash) = &mut *crash {
        crash.changes_left -= 1;
    }
}

/// Runs work, and copies `disk` as it is after so many new names. A running broker cannot be stopped in the middle of a function, but
/// it can be started again with that copy. False: the work made fewer changes.
pub(super) fn copy_during(changes: u64, disk: &Path, copy: &Path, work: impl FnOnce()) -> bool {
    *lock(&CRASH) = Some(Crash { changes_left: changes, disk: disk.to_owned(), copy: copy.to_owned() });
    work();
    lock(&CRASH).take().is_none()
}

/// What is in a directory, by name: file systems differ in their own order.
pub(super) fn children(directory: &Path) -> Vec<PathBuf> {
    let mut paths: Vec<_> =
        fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path()).collect();
    paths.sort();
    paths
}

pub(super) fn copy_files(from: &Path, to: &Path) {
    if from.is_dir() {
        fs::create_dir_all(to).expect("cannot create a directory");
        for child in children(from) {
            copy_files(&child, &to.join(child.file_name().unwrap_or_default()));
        }
    } else {
        fs::copy(from, to).expect("cannot copy a file");
    }
}

/// Something must not be, for example a panic in a task, which tokio would only log.
pub fn note_problem(problem: String) {
    lock(&PROBLEM).get_or_insert(problem);
}

pub(super) fn take_problem() -> Option<String> {
    lock(&PROBLEM).take()
}
