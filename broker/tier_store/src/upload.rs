//! Turns a range of a log file into an object. It checks every batch on the way, so that damage on a disk does not replace the
//! sound copies of the other replicas.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use object_store::{MultipartUpload, ObjectStoreExt};
use ottla_link::{Clock, Throttle};
use ottla_tier::{
    CHUNK_BYTES, Chunk, Cut, Directory, Folder, Footer, FormatError, ObjectName, Part, SharedName,
    SharedPlace, SliceEntry, TopicFolder, seal,
};
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::bucket::{Bucket, StoreError};
use crate::counters::Operation;
use crate::objects::path_of;
use crate::owner::Ownership;
use crate::shared;
use crate::threads::on_disk;

/// A larger object is uploaded in pieces of this size. Requests cost money, so they are large.
pub const PIECE_BYTES: usize = 128 << 20;
/// All uploads together hold about so much memory (T8).
const MEMORY_BYTES_MAX: usize = 4 * PIECE_BYTES;
/// An upload also holds the rest of the batches in which its piece begins and ends. So only one at a time can have batches above this size.
pub(crate) const LARGE_BATCH_BYTES: usize = PIECE_BYTES / 8;

/// What to upload.
#[derive(Debug)]
pub struct Source {
    /// The data file of a segment.
    pub file: Arc<File>,
    /// The first byte of the first batch.
    pub position: u64,
    /// Bytes of complete batches; not 0.
    pub length: usize,
    /// See [`ObjectName`].
    pub first_offset: i64,
    /// See [`ObjectName`].
    pub end_offset: i64,
    /// The epoch of this leader.
    pub leader_epoch: i32,
    /// The footer without chunks and without the random number.
    pub footer: Footer,
}

impl Source {
    fn draw_name(&mut self) -> ObjectName {
        self.footer.random = rand::random();
        let Self { first_offset, end_offset, leader_epoch, .. } = *self;
        ObjectName { first_offset, end_offset, leader_epoch, random: self.footer.random }
    }

    /// After the last chunk: the entry for a tier index, and the bytes that follow the records.
    fn finish(mut self, name: ObjectName) -> Result<(Part, Bytes), FormatError> {
        // Compaction may once have removed the last records of the segment. Their offsets belong to this object too.
        match self.footer.chunks.last_mut() {
            Some(last) if last.end_offset <= name.end_offset => last.end_offset = name.end_offset,
            _ => return Err(FormatError::Damaged("the segment has offsets beyond its end".to_owned())),
        }
        let tail = self.footer.to_tail()?;
        Ok((self.footer.part(name, tail.len()), tail))
    }
}

/// Bytes that wait for their request.
#[derive(Default)]
struct Pending {
    bytes: Vec<Bytes>,
    length: usize,
}

impl Pending {
    fn push(&mut self, bytes: Bytes) {
        self.length += bytes.len();
        self.bytes.push(bytes);
    }

    /// Takes exactly one piece, if there is more than that. Some stores need all pieces but the last to have the same size.
    fn take_piece(&mut self, piece_bytes: usize) -> Option<Vec<Bytes>> {
        self.length = self.length.checked_sub(piece_bytes).filter(|left| *left > 0)?;
        let (mut piece, mut missing) = (Vec::new(), piece_bytes);
        for bytes in &mut self.bytes {
            let taken = bytes.split_to(missing.min(bytes.len()));
            missing -= taken.len();
            piece.push(taken);
        }
        self.bytes.retain(|bytes| !bytes.is_empty());
        Some(piece)
    }
}

/// Uploads records, within the limits for memory and for bytes per second.
pub struct Uploader {
    bucket: Arc<Bucket>,
    ownership: Arc<Ownership>,
    throttle: Arc<Throttle>,
    /// Bytes that uploads may hold in memory.
    memory: Semaphore,
    /// See [`LARGE_BATCH_BYTES`]. The upload that has the permit keeps it until it ends, and waits for no other one.
    pub(crate) large_batches: Semaphore,
}

impl Uploader {
    pub(crate) fn new(bucket: Arc<Bucket>, ownership: Arc<Ownership>, throttle: Arc<Throttle>) -> Self {
        Self {
            bucket,
            ownership,
            throttle,
            memory: Semaphore::new(MEMORY_BYTES_MAX),
            large_batches: Semaphore::new(1),
        }
    }

    /// Uploads an object under a new name. If this fails, the object may exist all the same. It goes when the log start has passed it.
    pub async fn upload(&self, folder: &Folder, source: Source) -> Result<Part, StoreError> {
        self.upload_in_pieces(folder, source, PIECE_BYTES).await
    }

    /// Uploads slices as one object, each with its partition. Together they have at most [`PIECE_BYTES`] of records.
    pub async fn upload_shared(
        &self,
        topic: &TopicFolder,
        slices: Vec<(i32, Source)>,
    ) -> Result<(), StoreError> {
        let record_bytes: usize = slices.iter().map(|(_, source)| source.length).sum();
        let owner_generation = self.ownership.permit(Operation::Put).await?;
        let _memory = self.take_memory(record_bytes).await;
        let name = SharedName {
            owner_generation,
            written_ms: Clock::wall_ms().unsigned_abs(),
            random: rand::random(),
        };
        let (mut pending, mut directory, mut large) = (Pending::default(), Directory::default(), None);
        for (partition, mut source) in slices {
            let (object, position) = (source.draw_name(), pending.length as u64);
            while let Some(bytes) = self.next_chunk(&mut source, &mut large).await? {
                pending.push(bytes);
            }
            let (part, tail) = source.finish(object)?;
            pending.push(tail);
            directory.slices.push(SliceEntry {
                partition,
                part: Part { shared: Some(SharedPlace { name, position }), ..part },
            });
        }
        pending.push(seal(&directory, pending.length as u64)?);
        let (path, content) = (shared::path_of(topic, &name), pending.bytes.into_iter().collect());
        self.ownership
            .change(Operation::Put, async { Ok(self.bucket.client.put(&path, content).await?) })
            .await?;
        self.bucket.counters.copied_bytes.add(record_bytes);
        Ok(())
    }

    /// `None` cannot happen, because nobody closes the semaphore.
    async fn take_memory(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        self.memory.acquire_many(u32::try_from(bytes.min(PIECE_BYTES)).unwrap_or(u32::MAX)).await.ok()
    }

    /// Reads and checks the next chunk of a source, and adds it to the footer. `large` keeps the permit for large batches.
    async fn next_chunk<'a>(
        &'a self,
        source: &mut Source,
        large: &mut Option<SemaphorePermit<'a>>,
    ) -> Result<Option<Bytes>, StoreError> {
        let done = source.footer.record_bytes();
        let left = usize::try_from(source.length as u64 - done).unwrap_or(0);
        if left == 0 {
            return Ok(None);
        }
        let (position, previous) = (source.position + done, source.footer.chunks.last().copied());
        let mut wanted = left.min(CHUNK_BYTES);
        let (chunk, bytes) = loop {
            let file = Arc::clone(&source.file);
            match on_disk(move || read_chunk(&file, position, wanted, previous)).await? {
                (Cut::Chunk(chunk), bytes) => break (chunk, bytes),
                (Cut::Needs(length), _) if wanted < length && length <= left => wanted = length,
                (Cut::Needs(_), _) => {
                    let damage = "a batch extends beyond the end of the segment";
                    return Err(FormatError::Damaged(damage.to_owned()).into());
                }
            }
            if wanted > LARGE_BATCH_BYTES && large.is_none() {
                *large = self.large_batches.acquire().await.ok();
            }
        };
        self.bucket.pay(&self.throttle, chunk.length.into()).await;
        source.footer.chunks.push(chunk);
        Ok(Some(bytes))
    }

    pub(crate) async fn upload_in_pieces(
        &self,
        folder: &Folder,
        mut source: Source,
        piece_bytes: usize,
    ) -> Result<Part, StoreError> {
        // Before the disk is read for nothing.
        self.ownership.permit(Operation::Put).await?;
        let _memory = self.take_memory(source.length).await;
        let name = source.draw_name();
        let mut pieces = None;
        let uploaded = self.send(folder, name, source, piece_bytes, &mut pieces).await;
        if let (Err(_), Some(pieces)) = (&uploaded, &mut pieces) {
            // If this fails too, the bucket's rule for incomplete uploads removes them.
            drop(pieces.abort().await);
        }
        uploaded
    }

    async fn send(
        &self,
        folder: &Folder,
        name: ObjectName,
        mut source: Source,
        piece_bytes: usize,
        pieces: &mut Option<Box<dyn MultipartUpload>>,
    ) -> Result<Part, StoreError> {
        let path = path_of(folder, &name);
        let (mut pending, length, mut large) = (Pending::default(), source.length, None);
        while let Some(bytes) = self.next_chunk(&mut source, &mut large).await? {
            pending.push(bytes);
            while let Some(piece) = pending.take_piece(piece_bytes) {
                let upload = match pieces.take() {
                    Some(upload) => upload,
                    None => {
                        self.ownership
                            .change(Operation::Put, async {
                                Ok(self.bucket.client.put_multipart(&path).await?)
                            })
                            .await?
                    }
                };
                let sent = pieces.insert(upload).put_part(piece.into_iter().collect());
                self.ownership.change(Operation::Put, async { Ok(sent.await?) }).await?;
            }
        }
        let (part, tail) = source.finish(name)?;
        pending.push(tail);
        let rest = pending.bytes.into_iter().collect();
        if let Some(upload) = pieces {
            let sent = upload.put_part(rest);
            self.ownership.change(Operation::Put, async { Ok(sent.await?) }).await?;
            self.ownership.change(Operation::Put, async { Ok(upload.complete().await?) }).await?;
        } else {
            self.ownership
                .change(Operation::Put, async { Ok(self.bucket.client.put(&path, rest).await?) })
                .await?;
        }
        self.bucket.counters.copied_bytes.add(length);
        Ok(part)
    }
}

/// Reads so many bytes, and returns the complete batches among them.
pub(crate) fn read_chunk(
    file: &File,
    position: u64,
    wanted: usize,
    previous: Option<Chunk>,
) -> Result<(Cut, Bytes), StoreError> {
    let mut bytes = vec![0; wanted];
    file.read_exact_at(&mut bytes, position)?;
    let cut = Chunk::cut(&bytes, previous.as_ref())?;
    let length = if let Cut::Chunk(chunk) = &cut { chunk.length as usize } else { 0 };
    // A slice keeps the whole buffer in memory, and only its own bytes are counted.
    let is_wasteful = length < wanted - wanted / 8;
    Ok((
        cut,
        if is_wasteful {
            Bytes::copy_from_slice(&bytes[..length])
        } else {
            Bytes::from(bytes).slice(..length)
        },
    ))
}
