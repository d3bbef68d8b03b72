//! Finds the leader of each partition, and keeps a connection to each broker that we need.

use std::collections::{BTreeMap, HashMap};
use std::time::{Duration, Instant};

use ottla_security::ClientSecurity;
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::{MetadataRequest, Request, metadata_request};
use ottla_wire::text::Text;

use crate::connection::Connection;
use crate::{Bootstrap, ClientError};

/// Newest version of Metadata that is asked: it names topics.
const METADATA_VERSION: i16 = 12;
/// Pause between two looks at the metadata while a leader is missing.
pub const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// A broker may hear of a topic that was just created so much later than the controller. Who mistypes a name waits as long.
const NEWS_DELAY_MAX: Duration = Duration::from_secs(1);

/// A topic as the cluster knows it: leaders by partition, -1 where there is none, and their epochs.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Topic {
    /// The node ID for each partition.
    pub leaders: BTreeMap<i32, i32>,
    /// The leader epoch for each partition.
    pub epochs: BTreeMap<i32, i32>,
}

/// The cluster as this client sees it.
#[derive(Debug)]
pub struct Cluster {
    bootstrap: Vec<String>,
    security: ClientSecurity,
    brokers: HashMap<i32, String>,
    topics: HashMap<String, Topic>,
    connections: HashMap<String, Connection>,
    timeout: Duration,
    /// How often a broker had nothing new to tell: another is asked then. The one that was asked may be cut off from the others, and
    /// take itself for a leader for ever.
    nothing_new: usize,
}

impl Cluster {
    /// A cluster of which nothing is known but addresses.
    pub fn new(bootstrap: Bootstrap, timeout: Duration) -> Self {
        Self {
            bootstrap: bootstrap.addresses,
            security: bootstrap.security,
            brokers: HashMap::new(),
            topics: HashMap::new(),
            connections: HashMap::new(),
            timeout,
            nothing_new: 0,
        }
    }

    /// How long an answer may take.
    pub fn timeout(&self) -> Duration {
        self.timeout
    }

    /// How brokers are spoken to.
    pub fn security(&self) -> ClientSecurity {
        self.security.clone()
    }

    /// A topic that [`Self::refresh`] has found.
    pub fn topic(&self, name: &str) -> Option<&Topic> {
        self.topics.get(name)
    }

    /// The brokers that are known, in order.
    pub fn broker_ids(&self) -> Vec<i32> {
        let mut ids: Vec<i32> = self.brokers.keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    /// The address of a broker.
    pub fn address(&self, id: i32) -> Option<&str> {
        self.brokers.get(&id).map(String::as_str)
    }

    /// The leader of a partition; `None`: there is none now.
    pub fn leader(&self, topic: &str, partition: i32) -> Option<i32> {
        let leader = *self.topics.get(topic)?.leaders.get(&partition)?;
        self.brokers.contains_key(&leader).then_some(leader)
    }

    /// The epoch of the leader of a partition; -1: not known.
    pub fn leader_epoch(&self, topic: &str, partition: i32) -> i32 {
        let epoch = self.topics.get(topic).and_then(|topic| topic.epochs.get(&partition));
        epoch.copied().unwrap_or(-1)
    }

    /// Forgets all connections: what is on its way on them is not waited for.
    pub fn disconnect(&mut self) {
        self.connections.clear();
    }

    /// How many brokers are known.
    pub fn broker_count(&self) -> usize {
        self.brokers.len()
    }

    /// The finalized level of a feature, as some broker tells it; 0: none.
    pub async fn feature(&mut self, name: &str) -> Result<i16, ClientError> {
        let mut addresses: Vec<String> = self.brokers.values().cloned().collect();
        addresses.extend(self.bootstrap.iter().cloned());
        let mut last = None;
        for address in addresses {
            match self.take_connection(&address).await {
                Ok(connection) => {
                    let level = connection.feature(name);
                    self.keep(&address, connection, &Ok(()));
                    return Ok(level);
                }
                Err(error) => last = Some(error),
            }
        }
        Err(last.unwrap_or_else(|| ClientError::refused("features", ErrorCode::BrokerNotAvailable.code())))
    }

    /// Looks up topics again, on any broker that answers. A topic that does not exist is an error.
    pub async fn refresh(&mut self, topics: &[String]) -> Result<(), ClientError> {
        let request = MetadataRequest {
            topics: Some(
                topics
                    .iter()
                    .map(|name| metadata_request::Topic {
                        name: Some(Text::from(name.as_str())),
                        ..metadata_request::Topic::default()
                    })
                    .collect(),
            ),
            allow_auto_topic_creation: false,
            ..MetadataRequest::default()
        };
        let response = self.ask_any(&request, METADATA_VERSION).await?;
        self.brokers = response
            .brokers
            .iter()
            .map(|broker| (broker.node_id, format!("{}:{}", broker.host, broker.port)))
            .collect();
        let mut is_news = topics.is_empty();
        for topic in response.topics {
            let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
            match ErrorCode::from_code(topic.error_code) {
                // With LEADER_NOT_AVAILABLE the partitions are told all the same.
                ErrorCode::None | ErrorCode::LeaderNotAvailable => {}
                code @ ErrorCode::UnknownTopicOrPartition => {
                    let message = Some("it does not exist".to_owned());
                    return Err(ClientError::Refused { what: format!("topic \"{name}\""), code, message });
                }
                _ => return Err(ClientError::refused(format!("topic \"{name}\""), topic.error_code)),
            }
            let leaders = topic.partitions.iter().map(|one| (one.partition_index, one.leader_id)).collect();
            let epochs = topic.partitions.iter().map(|one| (one.partition_index, one.leader_epoch)).collect();
            let told = Topic { leaders, epochs };
            is_news |= self.topics.get(&name) != Some(&told);
            self.topics.insert(name, told);
        }
        if !is_news {
            self.nothing_new += 1;
        }
        Ok(())
    }

    /// As [`Self::refresh`], but tries again until the deadline while the reason may pass.
    pub async fn refresh_until(&mut self, topics: &[String], deadline: Instant) -> Result<(), ClientError> {
        let news_deadline = deadline.min(Instant::now() + NEWS_DELAY_MAX);
        let may_pass = |error: &ClientError| {
            let until = if is_unknown_topic(error) { news_deadline } else { deadline };
            error.is_retriable() && Instant::now() < until
        };
        loop {
            match self.refresh(topics).await {
                Err(error) if may_pass(&error) => {
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                other => return other,
            }
        }
    }

    /// Asks the first broker that answers.
    pub async fn ask_any<R: Request>(
        &mut self,
        request: &R,
        newest: i16,
    ) -> Result<R::Response, ClientError> {
        let mut addresses: Vec<String> = self.brokers.values().cloned().collect();
        // Those we are connected to first, the known before those that were typed.
        addresses.sort_by_key(|address| (!self.connections.contains_key(address), address.clone()));
        let known = addresses.len();
        addresses.rotate_left(self.nothing_new % known.max(1));
        addresses.extend(self.bootstrap.iter().cloned());
        let mut last = None;
        for address in addresses {
            match self.ask_at(&address, request, newest).await {
                Ok(response) => return Ok(response),
                Err(error @ ClientError::Connection { .. }) => last = Some(error),
                Err(error) => return Err(error),
            }
        }
        Err(last.unwrap_or_else(|| ClientError::Connection {
            address: "cluster".to_owned(),
            reason: "no broker is available".to_owned(),
        }))
    }

    /// Asks one broker by its id.
    pub async fn ask<R: Request>(
        &mut self,
        broker: i32,
        request: &R,
        newest: i16,
    ) -> Result<R::Response, ClientError> {
        let address = self.brokers.get(&broker).cloned().ok_or_else(|| ClientError::Connection {
            address: format!("broker {broker}"),
            reason: "its address is unknown".to_owned(),
        })?;
        self.ask_at(&address, request, newest).await
    }

    /// Asks one broker by its address.
    pub async fn ask_at<R: Request>(
        &mut self,
        address: &str,
        request: &R,
        newest: i16,
    ) -> Result<R::Response, ClientError> {
        self.ask_at_within(address, request, newest, self.timeout).await
    }

    /// As [`Self::ask_at`], for requests that the broker holds on to.
    pub async fn ask_at_within<R: Request>(
        &mut self,
        address: &str,
        request: &R,
        newest: i16,
        limit: Duration,
    ) -> Result<R::Response, ClientError> {
        let mut connection = self.take_connection(address).await?;
        let answer = connection.ask_within(request, newest, limit).await;
        self.keep(address, connection, &answer);
        answer
    }

    /// The connection to a broker, out of the pool; [`Self::keep`] gives it back.
    pub async fn take_connection(&mut self, address: &str) -> Result<Connection, ClientError> {
        match self.connections.remove(address) {
            Some(connection) if !connection.is_over() => Ok(connection),
            _ => Connection::open(address, &self.security, self.timeout).await,
        }
    }

    /// Puts a connection back, unless what was asked on it broke it.
    pub fn keep<T>(&mut self, address: &str, connection: Connection, answer: &Result<T, ClientError>) {
        let broken = matches!(answer, Err(ClientError::Connection { .. } | ClientError::Garbled { .. }));
        if !broken {
            self.connections.insert(address.to_owned(), connection);
        }
    }
}

fn is_unknown_topic(error: &ClientError) -> bool {
    matches!(error, ClientError::Refused { code: ErrorCode::UnknownTopicOrPartition, .. })
}
