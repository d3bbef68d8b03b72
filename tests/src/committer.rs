//! Commits one offset of a group without members, and reads it back.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use ottla_wire::messages::{
    FindCoordinatorRequest, OffsetCommitRequest, OffsetFetchRequest, offset_commit_request,
    offset_fetch_request,
};

use crate::{Connection, eventually};

const GROUP: &str = "committer";

/// A connection to a broker that coordinates every group. It commits for partition 0 of a topic.
#[derive(Debug)]
pub struct Committer {
    /// For requests whose responses the test does not wait for.
    pub connection: Connection,
    topic: String,
}

impl Committer {
    /// Of OffsetCommit and OffsetFetch.
    pub const VERSION: i16 = 7;

    /// Returns when the coordinator has loaded its partition.
    pub fn open(address: &str, topic: &str, patience: Duration) -> Result<Self> {
        let mut committer =
            Self { connection: Connection::open(address, patience)?, topic: topic.to_owned() };
        let find = FindCoordinatorRequest { key: GROUP.into(), ..Default::default() };
        eventually(patience, "a coordinator", || {
            committer.connection.call(1, &find)?;
            Ok(committer.committed().ok())
        })?;
        Ok(committer)
    }

    /// The request that commits an offset.
    pub fn request(&self, offset: i64) -> OffsetCommitRequest {
        let partition = offset_commit_request::Partition { committed_offset: offset, ..Default::default() };
        let topic = offset_commit_request::Topic {
            name: self.topic.as_str().into(),
            partitions: vec![partition],
            ..Default::default()
        };
        OffsetCommitRequest { group_id: GROUP.into(), topics: vec![topic], ..Default::default() }
    }

    /// Fails unless the offset is acknowledged.
    pub fn commit(&mut self, offset: i64) -> Result<()> {
        let answer = self.connection.call(Self::VERSION, &self.request(offset))?;
        let partition = answer.topics.first().and_then(|topic| topic.partitions.first());
        ensure!(partition.is_some_and(|partition| partition.error_code == 0), "{answer:?}");
        Ok(())
    }

    /// -1: there is none.
    pub fn committed(&mut self) -> Result<i64> {
        let topic =
            offset_fetch_request::Topic { name: self.topic.as_str().into(), partition_indexes: vec![0] };
        let request =
            OffsetFetchRequest { group_id: GROUP.into(), topics: Some(vec![topic]), ..Default::default() };
        let answer = self.connection.call(Self::VERSION, &request)?;
        ensure!(answer.error_code == 0, "{answer:?}");
        let partition = answer.topics.first().and_then(|topic| topic.partitions.first());
        Ok(partition.context("no partition in the answer")?.committed_offset)
    }
}
