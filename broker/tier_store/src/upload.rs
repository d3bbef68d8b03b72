//! Turns a range of a log file into an object. It checks every batch on the way, so that damage on a disk does not replace the
//! sound copies of the other replicas.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use bytes::Bytes;
use object_store::{MultipartUpload, ObjectStoreExt};
use ottla_tier::{CHUNK_BYTES, Chunk, Cut, Folder, Footer, FormatError, ObjectName, Part};
use tokio::sync::SemaphorePermit;

use crate::objects::{StoreError, path_of};
use crate::store::{Operation, TierStore, on_disk};

/// A larger object is uploaded in pieces of this size. Requests cost money, so they are large.
pub const PIECE_BYTES: usize = 128 << 20;
/// All uploads together hold about so much memory (T8).
pub(crate) const MEMORY_BYTES_MAX: usize = 4 * PIECE_BYTES;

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
    pub(crate) fn draw_name(&mut self) -> ObjectName {
        self.footer.random = rand::random();
        let Self { first_offset, end_offset, leader_epoch, .. } = *self;
        ObjectName { first_offset, end_offset, leader_epoch, random: self.footer.random }
    }

    /// After the last chunk: the entry for a tier index, and the bytes that follow the records.
    pub(crate) fn finish(mut self, name: ObjectName) -> Result<(Part, Bytes), FormatError> {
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
pub(crate) struct Pending {
    pub(crate) bytes: Vec<Bytes>,
    pub(crate) length: usize,
}

impl Pending {
    pub(crate) fn push(&mut self, bytes: Bytes) {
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

impl TierStore {
    /// Uploads an object under a new name. If this fails, the object may exist all the same. It goes when the log start has passed it.
    pub async fn upload(&self, folder: &Folder, source: Source) -> Result<Part, StoreError> {
        self.upload_in_pieces(folder, source, PIECE_BYTES).await
    }

    /// `None` cannot happen, because nobody closes the semaphore.
    pub(crate) async fn take_upload_memory(&self, bytes: usize) -> Option<SemaphorePermit<'_>> {
        self.upload_memory.acquire_many(u32::try_from(bytes.min(PIECE_BYTES)).unwrap_or(u32::MAX)).await.ok()
    }

    /// Reads and checks the next chunk of a source, and adds it to the footer.
    pub(crate) async fn next_chunk(&self, source: &mut Source) -> Result<Option<Bytes>, StoreError> {
        let done = source.footer.record_bytes();
        let left = usize::try_from(source.length as u64 - done).unwrap_or(0);
        if left == 0 {
            return Ok(None);
        }
        let (file, position, previous) =
            (Arc::clone(&source.file), source.position + done, source.footer.chunks.last().copied());
        let (chunk, bytes) = on_disk(move || read_chunk(&file, position, left, previous)).await?;
        self.pay(&self.copy_throttle, chunk.length.into()).await;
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
        self.permit(Operation::Put).await?;
        let _memory = self.take_upload_memory(source.length).await;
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
        let (mut pending, length) = (Pending::default(), source.length);
        while let Some(bytes) = self.next_chunk(&mut source).await? {
            pending.push(bytes);
            while let Some(piece) = pending.take_piece(piece_bytes) {
                let upload = match pieces.take() {
                    Some(upload) => upload,
                    None => {
                        self.request(Operation::Put, async { Ok(self.client.put_multipart(&path).await?) })
                            .await?
                    }
                };
                let sent = pieces.insert(upload).put_part(piece.into_iter().collect());
                self.request(Operation::Put, async { Ok(sent.await?) }).await?;
            }
        }
        let (part, tail) = source.finish(name)?;
        pending.push(tail);
        let rest = pending.bytes.into_iter().collect();
        if let Some(upload) = pieces {
            let sent = upload.put_part(rest);
            self.request(Operation::Put, async { Ok(sent.await?) }).await?;
            self.request(Operation::Put, async { Ok(upload.complete().await?) }).await?;
        } else {
            self.request(Operation::Put, async { Ok(self.client.put(&path, rest).await?) }).await?;
        }
        self.counters.copied_bytes.add(length);
        Ok(part)
    }
}

fn read_chunk(
    file: &File,
    position: u64,
    left: usize,
    previous: Option<Chunk>,
) -> Result<(Chunk, Bytes), StoreError> {
    let mut wanted = left.min(CHUNK_BYTES);
    loop {
        let mut bytes = vec![0; wanted];
        file.read_exact_at(&mut bytes, position)?;
        match Chunk::cut(&bytes, previous.as_ref())? {
            Cut::Chunk(chunk) => return Ok((chunk, Bytes::from(bytes).slice(..chunk.length as usize))),
            Cut::Needs(length) if wanted < length && length <= left => wanted = length,
            Cut::Needs(_) => {
                return Err(
                    FormatError::Damaged("a batch extends beyond the end of the segment".to_owned()).into()
                );
            }
        }
    }
}
