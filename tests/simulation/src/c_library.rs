//! Replaces functions of the C library for this whole program; `cluster/system.rs` says why. The linker prefers a definition in the
//! program to one in a shared library.

#![allow(
    unsafe_code,
    reason = "these are C's interfaces; each call is answered here, or passed to the kernel unchanged"
)]
#![allow(
    clippy::cast_possible_truncation,
    reason = "the kernel returns what the C function returns, in a wider type"
)]

use std::ffi::{c_char, c_int, c_uint, c_void};
use std::fs::{File, Metadata};
use std::mem::ManuallyDrop;
use std::os::fd::FromRawFd;

use libc::{AT_FDCWD, syscall};
use ottla_simulation::cluster::system;

/// How `partition.metadata` begins.
const TOPIC_ID_FILE: &[u8] = b"version: 0\ntopic_id:";

#[unsafe(no_mangle)]
unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    let Some(now) = system::time(clock == libc::CLOCK_REALTIME) else {
        // SAFETY: the caller's arguments.
        return unsafe { syscall(libc::SYS_clock_gettime, clock, time) } as c_int;
    };
    let now = libc::timespec { tv_sec: now.as_secs().cast_signed(), tv_nsec: now.subsec_nanos().into() };
    // SAFETY: the caller has room for it there.
    unsafe { time.write(now) };
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    // Callers find out with an empty buffer whether the function works.
    if length == 0 {
        return 0;
    }
    // SAFETY: the caller has so many bytes there, and they are initialized before they are borrowed.
    let bytes = unsafe {
        buffer.cast::<u8>().write_bytes(0, length);
        std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length)
    };
    if system::fill_random(bytes) {
        return length.cast_signed();
    }
    // SAFETY: the caller's arguments.
    unsafe { syscall(libc::SYS_getrandom, buffer, length, flags) as isize }
}

/// The metadata of an open file.
unsafe fn describe(file: c_int) -> Option<Metadata> {
    // SAFETY: the caller has the file open, and it is not closed here.
    let file = ManuallyDrop::new(unsafe { File::from_raw_fd(file) });
    file.metadata().ok()
}

/// No real disk has to wait: no simulated file is needed after its run.
#[unsafe(no_mangle)]
unsafe extern "C" fn fdatasync(file: c_int) -> c_int {
    // SAFETY: the caller has the file open.
    if let Some(found) = unsafe { describe(file) } {
        system::note_sync(&found, found.len());
    }
    0
}

#[unsafe(no_mangle)]
unsafe extern "C" fn fsync(file: c_int) -> c_int {
    // SAFETY: the caller's argument.
    unsafe { fdatasync(file) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn ftruncate64(file: c_int, length: i64) -> c_int {
    // SAFETY: the caller has the file open.
    if let Some(found) = unsafe { describe(file) } {
        system::note_cut(&found, length.unsigned_abs());
    }
    // SAFETY: the caller's arguments.
    unsafe { syscall(libc::SYS_ftruncate, file, length) as c_int }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn mkdir(path: *const c_char, mode: libc::mode_t) -> c_int {
    system::before_new_name();
    // SAFETY: the caller's arguments.
    unsafe { libc::mkdirat(AT_FDCWD, path, mode) }
}

#[unsafe(no_mangle)]
unsafe extern "C" fn rename(from: *const c_char, to: *const c_char) -> c_int {
    system::before_new_name();
    // SAFETY: the caller's arguments.
    unsafe { libc::renameat(AT_FDCWD, from, AT_FDCWD, to) }
}

/// A new replica writes its topic id without a rename. A crash just before that leaves the file empty.
#[unsafe(no_mangle)]
unsafe extern "C" fn pwrite64(file: c_int, buffer: *const c_void, length: usize, position: i64) -> isize {
    // SAFETY: the caller has so many bytes there.
    let bytes = (length > 0).then(|| unsafe { std::slice::from_raw_parts(buffer.cast::<u8>(), length) });
    if bytes.is_some_and(|bytes| bytes.starts_with(TOPIC_ID_FILE)) {
        system::before_new_name();
    }
    // SAFETY: the caller's arguments.
    unsafe { syscall(libc::SYS_pwrite64, file, buffer, length, position) as isize }
}
