//! Uploads to a folder, and reads back.

use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use ottla_tier::{Folder, Footer, Part, Wanted};
use ottla_wire::records::{BatchBuilder, BatchOptions, set_base_offset};

use super::*;
use crate::cache::{Download, Need};

const FOLDER: Folder = Folder { topic_id: uuid::Uuid::from_u128(7), generation: 0, partition: 0 };

struct Fixture {
    directory: tempfile::TempDir,
    store: Arc<TierStore>,
}

/// One batch of one record for each size. The offset is also the timestamp.
fn batches(first_offset: i64, sizes: &[usize]) -> Vec<Vec<u8>> {
    let batch = |(offset, size): (i64, &usize)| {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.add(offset, None, Some(&vec![offset.to_le_bytes()[0]; *size]), &[]).unwrap();
        let mut bytes = builder.finish().unwrap().to_vec();
        set_base_offset(&mut bytes, offset);
        bytes
    };
    (first_offset..).zip(sizes).map(batch).collect()
}

impl Fixture {
    fn new(cache_bytes: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        std::fs::create_dir(directory.path().join("store")).unwrap();
        let properties = [
            ("remote.log.storage.system.enable", "true".to_owned()),
            ("ottla.tier.url", format!("file://{}/store", directory.path().display())),
            ("ottla.tier.cache.bytes", cache_bytes.to_string()),
        ];
        let properties = properties.map(|(name, value)| (name.to_owned(), value)).into();
        let store =
            TierStore::open(TierOptions::of(&properties, directory.path()).unwrap().unwrap()).unwrap();
        store.ownership().set_cluster(Owner { generation: 1, cluster_id: "first".to_owned() });
        Self { directory, store }
    }

    async fn upload(
        &self,
        first_offset: i64,
        batches: &[Vec<u8>],
        piece_bytes: usize,
    ) -> Result<Part, StoreError> {
        let (mut file, bytes) = (tempfile::tempfile().unwrap(), batches.concat());
        file.write_all(&bytes).unwrap();
        let source = Source {
            file: Arc::new(file),
            position: 0,
            length: bytes.len(),
            first_offset,
            end_offset: first_offset + i64::try_from(batches.len()).unwrap(),
            leader_epoch: 1,
            footer: Footer::default(),
        };
        self.store.uploader().upload_in_pieces(&FOLDER, source, piece_bytes).await
    }

    fn path(&self, part: &Part) -> PathBuf {
        self.directory.path().join(format!("store/{FOLDER}/{}", part.object))
    }

    /// Looks again after each arrival, as a waiting fetch does.
    async fn until_known<T>(&self, look: impl Fn() -> Lookup<T>) -> Option<T> {
        loop {
            match look() {
                Lookup::Ready(found) => return Some(found),
                Lookup::Failed | Lookup::Throttled => return None,
                Lookup::Pending => {
                    let arrived =
                        tokio::time::timeout(Duration::from_secs(60), self.store.cache().arrivals()).await;
                    assert!(arrived.unwrap().contains(&FOLDER));
                }
            }
        }
    }

    async fn batch(&self, part: Part, offset: i64) -> Option<Vec<u8>> {
        let wanted = Wanted { offset, until: i64::MAX, bytes_max: 1, at_least_one_batch: true };
        let found = self
            .until_known(|| {
                self.store.cache().read(FOLDER, (part, None), wanted, false, Requester::default())
            })
            .await?;
        let Found::Here(records) = found else { panic!("{found:?}") };
        let mut bytes = vec![0; records.length];
        records.file.read_exact_at(&mut bytes, records.position).unwrap();
        Some(bytes)
    }
}

#[tokio::test]
async fn records_come_back_unchanged_through_a_cache_that_is_smaller_than_they_are() {
    let fixture = Fixture::new(12 << 20);
    let written = batches(10, &[100, 3 << 20, 3 << 20, 5 << 20, 0, 3 << 20, 3 << 20]);
    let part = fixture.upload(10, &written, 5 << 20).await.unwrap();
    assert!(std::fs::read(fixture.path(&part)).unwrap().starts_with(&written.concat()));
    for (offset, batch) in (10..).zip(&written).chain([(10, &written[0])]) {
        assert!(fixture.batch(part, offset).await.as_ref() == Some(batch), "{offset}");
        assert!(fixture.store.cache().size_bytes() <= 12 << 20);
    }
    let search = |timestamp, offsets: std::ops::Range<i64>| {
        let store = &fixture.store;
        fixture.until_known(move || store.cache().find_time(FOLDER, part, timestamp, offsets.clone()))
    };
    assert!(matches!(search(15, 10..17).await, Some(Found::Here((15, 15, _)))));
    assert_eq!(search(16, 10..13).await, Some(Found::NotBefore(13)));
    fixture.store.cache().clear();
    assert!(fixture.batch(part, 15).await.as_ref() == Some(&written[5]), "somebody has removed the files");
}

#[tokio::test]
async fn a_whole_download_counts_once_for_the_quota_and_none_begins_beyond_it() {
    let fixture = Fixture::new(1 << 30);
    let part = fixture.upload(0, &batches(0, &[3 << 20, 3 << 20, 3 << 20]), 16 << 20).await.unwrap();
    let counted = Arc::new(parking_lot::Mutex::new(0));
    let shared = Arc::clone(&counted);
    let quota = DownloadQuota::new(move |bytes| {
        let mut counted = shared.lock();
        let fits = *counted + bytes <= 4 << 20;
        *counted += if fits { bytes } else { 0 };
        fits
    });
    let read = |offset| {
        let wanted = Wanted { offset, until: i64::MAX, bytes_max: 1, at_least_one_batch: false };
        fixture.store.cache().read(
            FOLDER,
            (part, None),
            wanted,
            false,
            Requester { user: "eve", quota: Some(&quota) },
        )
    };
    assert!(fixture.until_known(|| read(0)).await.is_some());
    assert!(matches!((read(0), read(1)), (Lookup::Ready(_), Lookup::Throttled)));
    assert_eq!(*counted.lock(), part.tail_bytes + fixture.store.counters.fetched_bytes.get());
    assert!(fixture.batch(part, 1).await.is_some() && matches!(read(1), Lookup::Ready(_)));
}

#[tokio::test]
async fn damage_is_neither_uploaded_nor_served() {
    let fixture = Fixture::new(1 << 30);
    let mut written = batches(0, &[100, 100]);
    let (damaged, missing) = (
        fixture.upload(0, &written, 1 << 20).await.unwrap(),
        fixture.upload(0, &written, 1 << 20).await.unwrap(),
    );
    // The offset of a batch, which its own checksum leaves out.
    std::fs::File::options().write(true).open(fixture.path(&damaged)).unwrap().write_all_at(&[1], 7).unwrap();
    std::fs::remove_file(fixture.path(&missing)).unwrap();
    assert_eq!((fixture.batch(damaged, 0).await, fixture.batch(missing, 0).await), (None, None));
    assert!(fixture.store.counters.unreadable_objects.get() >= 2 && fixture.store.is_up());
    assert!(fixture.store.check(&FOLDER, &missing).await.is_err());
    written[1][100] ^= 1;
    assert!(matches!(fixture.upload(0, &written, 1 << 20).await, Err(StoreError::Format(_))));
}

#[tokio::test]
async fn objects_describe_themselves_and_go_when_the_log_start_has_passed_them() {
    let fixture = Fixture::new(1 << 30);
    let mut parts = Vec::new();
    for first_offset in [0, 2, 4] {
        parts.push(fixture.upload(first_offset, &batches(first_offset, &[9, 9]), 1 << 20).await.unwrap());
    }
    let survey = || async {
        let mut found = fixture.store.describe(&FOLDER, fixture.store.list(&FOLDER, i64::MAX).await?).await?;
        found.sort_by_key(|part| part.first_offset);
        Ok::<_, StoreError>(found)
    };
    assert_eq!(survey().await.unwrap(), parts);
    assert_eq!(fixture.store.delete_below(&FOLDER, 3).await.unwrap(), 1);
    assert_eq!(survey().await.unwrap(), parts[1..]);

    let (store, moved) = (fixture.directory.path().join("store"), fixture.directory.path().join("moved"));
    std::fs::rename(&store, &moved).unwrap();
    assert!(survey().await.is_err() && !fixture.store.is_up(), "a folder that is gone is not an empty store");
    assert!(fixture.upload(6, &batches(6, &[9]), 1 << 20).await.is_err() && !store.exists());
    std::fs::rename(&moved, &store).unwrap();
    fixture.upload(6, &batches(6, &[9]), 1 << 20).await.unwrap();

    for wrong in ["", "..", "/", "07/../.."] {
        assert!(fixture.store.delete_prefix(wrong).await.is_err(), "{wrong}");
    }
    fixture.store.delete_prefix(&FOLDER.topic_id.simple().to_string()).await.unwrap();
    assert!(
        fixture.store.is_up()
            && std::fs::read_dir(&store).unwrap().all(|entry| entry.unwrap().file_name() == "owner")
    );
}

#[tokio::test]
async fn a_topic_does_not_wait_for_the_listing_of_another() {
    let fixture = Fixture::new(1 << 30);
    let slow = fixture.store.shared.listing(Folder { generation: 1, ..FOLDER }.topic());
    let _lists = slow.lock().await;
    let began = std::time::Instant::now();
    let slices =
        || tokio::time::timeout(Duration::from_secs(60), fixture.store.slices(FOLDER.topic(), began));
    let (first, second) = tokio::join!(slices(), slices());
    assert!(
        Arc::ptr_eq(&first.unwrap().unwrap(), &second.unwrap().unwrap()),
        "its partitions share one listing"
    );
}

#[tokio::test]
async fn only_the_newest_owner_changes_the_store() {
    let first = Fixture::new(1 << 30);
    let part = first.upload(0, &batches(0, &[9]), 1 << 20).await.unwrap();
    let other = |cluster_id: &str, is_read_only| {
        let store =
            TierStore::open(TierOptions { is_read_only, ..first.store.bucket.options.clone() }).unwrap();
        store.ownership().set_cluster(Owner { generation: 1, cluster_id: cluster_id.to_owned() });
        store
    };
    let is_refused = async |store: &TierStore| {
        matches!(store.delete_below(&FOLDER, 1).await, Err(StoreError::NotOwner(_)))
    };
    let (second, reader) = (other("second", false), other("first", true));
    assert!(
        is_refused(&second).await && is_refused(&reader).await && reader.ownership().claim(2).await.is_err()
    );
    assert_eq!(second.ownership().claim(2).await.unwrap().cluster_id, "second");
    assert_eq!(other("third", false).ownership().claim(2).await.unwrap().cluster_id, "second");
    assert!(is_refused(&first.store).await && first.path(&part).exists());
    assert!(matches!(first.upload(1, &batches(1, &[9]), 1 << 20).await, Err(StoreError::NotOwner(_))));
    assert!(second.ownership().notes_generation().await.is_err(), "its recovery has not finished");
    assert_eq!(second.delete_below(&FOLDER, 1).await.unwrap(), 1);
}

#[tokio::test]
async fn a_share_that_is_not_mounted_takes_no_upload() {
    let fixture = Fixture::new(1 << 30);
    fixture.upload(0, &batches(0, &[9]), 1 << 20).await.unwrap();
    let (store, share) = (fixture.directory.path().join("store"), fixture.directory.path().join("share"));
    std::fs::rename(&store, &share).unwrap();
    std::fs::create_dir(&store).unwrap();
    assert!(matches!(fixture.upload(1, &batches(1, &[9]), 1 << 20).await, Err(StoreError::Store(_))));
    assert!(!fixture.store.is_up() && std::fs::read_dir(&store).unwrap().next().is_none());
    std::fs::rename(&share, &store).unwrap();
    fixture.upload(1, &batches(1, &[9]), 1 << 20).await.unwrap();
}

#[tokio::test]
async fn a_store_that_lists_but_refuses_uploads_stays_down() {
    let fixture = Fixture::new(1 << 30);
    fixture.upload(0, &batches(0, &[9]), 1 << 20).await.unwrap();
    let refused = async { Err::<(), _>(StoreError::Store("403".to_owned())) };
    fixture.store.bucket.request(crate::Operation::Put, refused).await.unwrap_err();
    fixture.store.list(&FOLDER, i64::MAX).await.unwrap();
    assert!(!fixture.store.is_up());
    fixture.upload(1, &batches(1, &[9]), 1 << 20).await.unwrap();
    assert!(fixture.store.is_up());
}

#[tokio::test]
async fn a_store_that_refuses_every_other_upload_is_not_logged_each_time() {
    let (fixture, mut lines) = (Fixture::new(1 << 30), 0);
    for _ in 0..10 {
        let refused = async { Err::<(), _>(StoreError::Store("full".to_owned())) };
        fixture.store.bucket.request(crate::Operation::Put, refused).await.unwrap_err();
        assert!(!fixture.store.is_up());
        lines += usize::from(fixture.store.bucket.has_logged_outage());
        fixture.store.bucket.request(crate::Operation::Put, async { Ok(()) }).await.unwrap();
    }
    // A new period of the limit can begin in between.
    assert!((1..=2).contains(&lines), "{lines}");
}

#[tokio::test]
async fn a_damaged_file_in_the_cache_is_downloaded_again() {
    let (fixture, written) = (Fixture::new(1 << 30), batches(0, &[100, 100]));
    let part = fixture.upload(0, &written, 1 << 20).await.unwrap();
    let overwrite = |bytes: &[u8]| {
        let Lookup::Ready(footer) =
            fixture.store.cache().footer(FOLDER, part, Need::Now, Requester::default())
        else {
            panic!("no footer")
        };
        let download = Download { folder: FOLDER, part, chunk: Some(footer.chunks_from(0)[0]) };
        let Lookup::Ready(cached) = fixture.store.cache().chunk(download, Need::Now, Requester::default())
        else {
            panic!("no chunk")
        };
        std::fs::write(&cached.path, bytes).unwrap();
    };
    fixture.batch(part, 0).await.unwrap();
    for damage in [&[][..], &[0; 1_000]] {
        overwrite(damage);
        assert!(fixture.batch(part, 1).await.as_ref() == Some(&written[1]));
        overwrite(damage);
        let found = fixture.until_known(|| fixture.store.cache().find_time(FOLDER, part, 1, 0..2)).await;
        assert!(matches!(found, Some(Found::Here((1, 1, _)))), "{found:?}");
    }
}

#[tokio::test]
async fn only_one_upload_at_a_time_holds_large_batches() {
    let fixture = Fixture::new(1 << 30);
    let another = fixture.store.uploader().large_batches.acquire().await.unwrap();
    let written = batches(0, &[100, upload::LARGE_BATCH_BYTES]);
    let mut large = std::pin::pin!(fixture.upload(0, &written, PIECE_BYTES));
    assert!(tokio::time::timeout(Duration::from_secs(1), &mut large).await.is_err());
    fixture.upload(2, &batches(2, &[5 << 20]), PIECE_BYTES).await.unwrap();
    drop(another);
    assert!(std::fs::read(fixture.path(&large.await.unwrap())).unwrap().starts_with(&written.concat()));
}

#[test]
fn a_short_chunk_does_not_keep_the_buffer_that_it_was_read_into() {
    let (mut file, written) = (tempfile::tempfile().unwrap(), batches(0, &[100, 20_000]));
    file.write_all(&written.concat()).unwrap();
    let (_, bytes) = upload::read_chunk(&file, 0, 10_000, None).unwrap();
    assert_eq!(bytes, written[0]);
    assert!(bytes.try_into_mut().unwrap().capacity() < 1_000);
}
