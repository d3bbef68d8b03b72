//! Measures the processor time and the memory of some work.

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The kernel updates a thread's time only every few milliseconds, so short work is repeated for this long.
const MEASURED_MIN: Duration = Duration::from_millis(200);

static LIVE_BYTES: AtomicUsize = AtomicUsize::new(0);
static PEAK_BYTES: AtomicUsize = AtomicUsize::new(0);

struct Counting;

// There is only one thread, and atomic additions would take a large part of the time that is measured.
// Safety: every call is the system's, with the caller's promises; only numbers are kept beside it.
#[allow(unsafe_code, reason = "an allocator cannot be written otherwise; each call is passed on unchanged")]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let live = live_bytes() + layout.size();
        LIVE_BYTES.store(live, Relaxed);
        PEAK_BYTES.store(live.max(PEAK_BYTES.load(Relaxed)), Relaxed);
        // Safety: the caller's promise is passed on.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        LIVE_BYTES.store(live_bytes() - layout.size(), Relaxed);
        // Safety: the caller's promise is passed on.
        unsafe { System.dealloc(block, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

/// Bytes that are allocated now.
pub(crate) fn live_bytes() -> usize {
    LIVE_BYTES.load(Relaxed)
}

/// Time of this thread on a processor: the machine may be busy with other things.
fn cpu() -> Duration {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").expect("this only runs on Linux");
    Duration::from_nanos(text.split(' ').next().unwrap().parse().unwrap())
}

/// The mean time of the work, and the most memory that it needs in addition to what is there, as text.
pub(crate) fn measure<T>(mut work: impl FnMut() -> T) -> String {
    let (started, before, mut runs) = (cpu(), live_bytes(), 0);
    let mut peak = 0;
    while runs == 0 || cpu().saturating_sub(started) < MEASURED_MIN {
        PEAK_BYTES.store(before, Relaxed);
        for _ in 0..=runs / 2 {
            drop(std::hint::black_box(work()));
            runs += 1;
        }
        peak = peak.max(PEAK_BYTES.load(Relaxed) - before);
    }
    let seconds = cpu().saturating_sub(started).as_secs_f64() / f64::from(runs);
    format!("{}, {}", with_unit(seconds * 1e6, &["µs", "ms", "s"]), bytes(peak))
}

pub(crate) fn bytes(count: usize) -> String {
    with_unit(count as f64 / 1e3, &["KB", "MB", "GB"])
}

fn with_unit(number: f64, units: &[&str]) -> String {
    match units {
        [_, larger @ ..] if number >= 999.5 && !larger.is_empty() => with_unit(number / 1e3, larger),
        _ => format!("{number:.*} {}", usize::from(number < 9.95), units[0]),
    }
}
