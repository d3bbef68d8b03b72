//! Names in the store: `<topic id>/<generation>/<partition>/<first offset>-<last offset>-<leader epoch>-<random>.part`.

use std::fmt;

use uuid::Uuid;

/// The folder with the objects of one partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Folder {
    /// The topic's id.
    pub topic_id: Uuid,
    /// How often somebody has turned tiered storage off for the topic. The deletion of one generation cannot hit the next.
    pub generation: u32,
    /// The partition's index.
    pub partition: i32,
}

impl Folder {
    /// The folder above it.
    pub fn topic(&self) -> TopicFolder {
        TopicFolder { topic_id: self.topic_id, generation: self.generation }
    }
}

impl fmt::Display for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:05}", self.topic(), self.partition)
    }
}

/// The folder with the folders of a topic's partitions, and with the objects that they share.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct TopicFolder {
    /// The topic's id.
    pub topic_id: Uuid,
    /// See [`Folder::generation`].
    pub generation: u32,
}

impl TopicFolder {
    /// The folder of one partition.
    pub fn partition(&self, partition: i32) -> Folder {
        Folder { topic_id: self.topic_id, generation: self.generation, partition }
    }
}

impl fmt::Display for TopicFolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic_id.simple(), self.generation)
    }
}

/// The name of an object in its folder. Names sort by their first offset.
#[derive(Clone, Copy, PartialEq, Eq, Hash, prost::Message)]
pub struct ObjectName {
    /// The object has all records of the log from this offset on.
    #[prost(int64, tag = "1")]
    pub first_offset: i64,
    /// The offset after its last record.
    #[prost(int64, tag = "2")]
    pub end_offset: i64,
    /// The epoch of the leader that uploaded it.
    #[prost(int32, tag = "3")]
    pub leader_epoch: i32,
    /// Makes sure that no name is used twice (T2).
    #[prost(fixed64, tag = "4")]
    pub random: u64,
}

impl ObjectName {
    /// Reads a name. `None`: Ottla did not write this object.
    pub fn parse(text: &str) -> Option<Self> {
        let mut fields = text.strip_suffix(".part")?.split('-');
        let name = Self {
            first_offset: fields.next()?.parse().ok()?,
            end_offset: fields.next()?.parse::<i64>().ok()?.checked_add(1)?,
            leader_epoch: fields.next()?.parse().ok()?,
            random: u64::from_str_radix(fields.next()?, 16).ok()?,
        };
        (name.first_offset < name.end_offset && name.to_string() == text).then_some(name)
    }

    /// Whether the object may be deleted when the log of every replica starts at this offset or later (T5).
    pub fn is_below(&self, log_start_offset: i64) -> bool {
        self.end_offset <= log_start_offset
    }
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { first_offset, end_offset, leader_epoch, random } = self;
        write!(f, "{first_offset:020}-{:020}-{leader_epoch}-{random:016x}.part", end_offset - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_names_are_read() {
        let name = ObjectName { first_offset: 10, end_offset: 20, leader_epoch: 3, random: 0xab };
        let text = "00000000000000000010-00000000000000000019-3-00000000000000ab.part";
        assert_eq!((name.to_string().as_str(), ObjectName::parse(text)), (text, Some(name)));
        for other in ["", "10-19-3-ab.part", &text.replace(".part", ".log"), &text.replace("19", "09")] {
            assert_eq!(ObjectName::parse(other), None, "{other}");
        }
        let folder = Folder { topic_id: Uuid::from_u128(255), generation: 1, partition: 7 };
        assert_eq!(folder.to_string(), "000000000000000000000000000000ff/1/00007");
    }

    #[test]
    fn an_object_stays_while_its_last_record_is_in_the_log() {
        let name = ObjectName { first_offset: 10, end_offset: 20, ..ObjectName::default() };
        assert_eq!([-1, 19, 20].map(|start| name.is_below(start)), [false, false, true]);
    }
}
