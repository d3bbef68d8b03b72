//! Downloads copy megabytes, which takes milliseconds. On a busy machine, a thread that serves clients would wait for the core that long.
//! So downloads copy small pieces, and offer the core to others after each. That costs next to nothing if nobody wants it.
//!
//! A lower priority would do the same, but a thread that holds a lock or a file system's journal could then starve, and hold up others.

use std::fs::File;
use std::io::{self, Write};
use std::path::Path;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::{GetResult, GetResultPayload};

/// Copying so much into new memory takes about 30 µs.
const PIECE_BYTES: usize = 64 << 10;

fn in_pieces(bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    bytes.chunks(PIECE_BYTES).inspect(|_| std::thread::yield_now())
}

/// Collects the body of a response.
pub(crate) async fn receive(response: GetResult, expected_bytes: usize) -> object_store::Result<Bytes> {
    if !matches!(response.payload, GetResultPayload::Stream(_)) {
        return response.bytes().await;
    }
    let (mut body, mut bytes) = (response.into_stream(), Vec::with_capacity(expected_bytes));
    while let Some(received) = body.try_next().await? {
        in_pieces(&received).for_each(|piece| bytes.extend_from_slice(piece));
    }
    Ok(bytes.into())
}

/// Creates a file with these bytes. Blocks.
pub(crate) fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let mut file = File::create(path)?;
    in_pieces(bytes).try_for_each(|piece| file.write_all(piece))
}
