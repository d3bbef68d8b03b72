//! Consumers that live on this node on behalf of HTTP clients.
//!
//! | module | contents |
//! |---|---|
//! | `instances` | who owns which instance, and when it ends |
//! | `instance` | what requests do with an instance |
//! | `state` | positions, and which of them may be committed |
//! | `member` | the task that keeps an instance in its group |
//! | `group`, `assignment` | requests to the coordinator; dividing partitions among members |
//! | `fetch`, `page` | requests to leaders; turning batches into a response |

mod assignment;
pub(crate) mod fetch;
mod group;
mod instance;
mod instances;
mod member;
pub(crate) mod page;
mod state;

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_wire::text::Text;

pub(crate) use instance::{Instance, Settings};
pub(crate) use instances::Instances;
pub(crate) use member::matching_topics;
pub(crate) use state::Subscription;

pub(crate) type TopicPartition = (Arc<str>, i32);
/// The next offset to read in each partition.
pub(crate) type Offsets = BTreeMap<TopicPartition, i64>;
/// Offsets as a group stores them, with the client's metadata.
pub(crate) type Commits = BTreeMap<TopicPartition, (i64, String)>;

/// Nests items under their topics, as Kafka requests do, and keeps their order.
fn by_topic<'a, Item>(
    items: impl Iterator<Item = (&'a TopicPartition, Item)>,
) -> std::vec::IntoIter<(Text, Vec<Item>)> {
    let mut topics: Vec<(Text, Vec<Item>)> = Vec::new();
    for ((topic, _), item) in items {
        match topics.last_mut() {
            Some((last, items)) if *last == **topic => items.push(item),
            _ => topics.push((Text::from(&**topic), vec![item])),
        }
    }
    topics.into_iter()
}
