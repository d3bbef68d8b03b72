//! The checks after every step.

use std::collections::BTreeMap;

use ottla_metadata::image::MetadataImage;

use super::broker::Broker;
use super::message::Message;
use super::oracle::Oracle;
use crate::metadata;

/// Remembers what has been committed, and the first rule that was broken.
#[derive(Debug, Default)]
pub(super) struct Judge {
    /// By partition: writer and number of what has been below a high watermark.
    pub(super) committed: Vec<Vec<(u32, u64)>>,
    /// By broker and partition: up to where that was compared in this process.
    compared: BTreeMap<(i32, i32), (u64, i64)>,
    pub(super) oracle: Oracle,
    pub(super) problem: Option<String>,
}

impl Judge {
    pub(super) fn new(partitions: i32) -> Self {
        Self { committed: (0..partitions).map(|_| Vec::new()).collect(), ..Self::default() }
    }

    /// I44: who is fenced acknowledges nothing.
    pub(super) fn check_lease(&mut self, image: &MetadataImage, id: i32, message: &Message) {
        if let Message::Produced { partition, result: Ok(offset), .. } = message
            && metadata::is_fenced(image, id)
        {
            self.problem.get_or_insert(format!(
                "I44: broker {id} is fenced and acknowledges offset {offset} of partition {partition}"
            ));
        }
    }

    /// I41, I42, I50: below every high watermark lies the same.
    pub(super) fn compare(
        &mut self,
        image: &MetadataImage,
        broker: &Broker,
        (index, high_watermark, leads): (i32, i64, bool),
    ) {
        let id = broker.id;
        let Some(partition) = broker.partitions.get(&index) else { return };
        let replica = &partition.replica;
        let (incarnation, from) = self.compared.get(&(id, index)).copied().unwrap_or((0, 0));
        let from = if incarnation == broker.incarnation { from.min(high_watermark) } else { 0 };
        let is_deposed = leads && metadata::is_fenced(image, id);
        let committed = &mut self.committed[usize::try_from(index).unwrap_or(0)];
        for (offset, entry) in (from..).zip(replica.log.slice(from, high_watermark)) {
            let found = entry.payload.identity();
            match committed.get(usize::try_from(offset).unwrap_or(usize::MAX)) {
                Some(known) if *known == found => {}
                Some(known) => {
                    self.problem.get_or_insert(format!(
                        "I42: offset {offset} of partition {index} was committed as {known:?}; broker {id} has {found:?}"
                    ));
                }
                None if is_deposed => {
                    self.problem.get_or_insert(format!(
                        "I44: broker {id} is fenced and commits offset {offset} of partition {index}"
                    ));
                }
                None if leads => {
                    committed.push(found);
                    if let Err(problem) = self.oracle.committed(index, &entry.payload) {
                        self.problem.get_or_insert(problem);
                    }
                }
                None => {
                    self.problem.get_or_insert(format!(
                        "I41: follower {id} has offset {offset} of partition {index} below its watermark; no leader ever had"
                    ));
                }
            }
        }
        self.compared.insert((id, index), (broker.incarnation, high_watermark));
    }
}
