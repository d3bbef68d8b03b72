//! Collects the reports of all nodes before any of them writes to its disks.
//!
//! Every node sends its report to all controllers until one of them answers. The voter with the lowest node id decides
//! ([`ottla_metadata::kafka::decide`]). It tells only itself at first. The others hear of the agreement from a controller that has
//! stored it, so no crash can lead to a second one.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use crate::failure::{Failure, Failures};
use crate::node_config::NodeConfig;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use ottla_controller::MESSAGE_BYTES_MAX;
use ottla_link::NodeStatus;
use ottla_metadata::kafka::{self, Verdict};
use ottla_proto::take_over::take_over_client::TakeOverClient;
use ottla_proto::take_over::take_over_server::{TakeOver, TakeOverServer};
use ottla_proto::take_over::{Agreement, NodeReport, Obstacle, ReportReply};
use ottla_proto::transport::{Dial, Gate};
use tonic::service::RoutesBuilder;
use tonic::service::interceptor::InterceptedService;
use tonic::{Code, Request, Response, Status};

/// Between two reports to one controller.
const PAUSE: Duration = Duration::from_millis(200);
/// A controller that does not decide accepts no connections until it has the agreement.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The controller that decides stays this long after a refusal, so that the other nodes can show the reason too.
pub const REFUSAL_LINGER: Duration = Duration::from_secs(2);
/// The name of this step at `/readyz`.
const STATUS_PART: &str = "take-over";

/// Answers reports.
pub enum RollCall {
    /// On the controller that decides, until it has.
    Open {
        /// This controller's node id.
        own: i32,
        /// The node ids of all controllers that vote.
        voters: Vec<i32>,
        /// The reports so far.
        heard: Mutex<Heard>,
    },
    /// On every controller that has stored the agreement.
    Closed(Arc<Agreement>),
}

/// The latest report of each node, and what follows from them.
#[derive(Default)]
pub struct Heard {
    reports: BTreeMap<i32, NodeReport>,
    verdict: Option<Verdict>,
}

impl RollCall {
    /// The service of the controller that decides; `None`: this is another node.
    pub fn open(report: &NodeReport) -> Option<Self> {
        let (own, voters) = (report.node_id, report.configured_voters.clone());
        (voters.first() == Some(&own)).then(|| Self::Open { own, voters, heard: Mutex::default() })
    }

    /// Adds the service to those of a listener, for nodes only.
    pub fn add_to(self, routes: &mut RoutesBuilder, gate: Gate) {
        let server = TakeOverServer::new(self).max_decoding_message_size(MESSAGE_BYTES_MAX);
        routes.add_service(InterceptedService::new(server, gate));
    }

    fn answer(&self, report: NodeReport) -> ReportReply {
        let mut reply = ReportReply::default();
        match self {
            // The caller checks its own disks against it.
            Self::Closed(agreement) => reply.agreement = Some(share_of(agreement, &report)),
            Self::Open { own, voters, heard } => {
                let mut heard = heard.lock().unwrap_or_else(PoisonError::into_inner);
                let caller = report.node_id;
                if heard.reports.get(&caller) != Some(&report) {
                    tracing::info!(node = caller, "a node has reported what Kafka has left on its disks");
                    heard.reports.insert(caller, report);
                    heard.verdict = Some(kafka::decide(voters, &heard.reports));
                }
                match &heard.verdict {
                    Some(Verdict::Waiting(nodes)) => reply.awaited_nodes.clone_from(nodes),
                    Some(Verdict::Refused(obstacles)) => reply.obstacles.clone_from(obstacles),
                    Some(Verdict::Agreed(agreement)) if caller == *own => {
                        reply.agreement = Some((**agreement).clone());
                    }
                    Some(Verdict::Agreed(_)) | None => {}
                }
            }
        }
        reply
    }
}

/// A broker needs only the topics. The other records include the users' credentials.
fn share_of(agreement: &Agreement, report: &NodeReport) -> Agreement {
    use ottla_proto::metadata::metadata_record::Record;
    let mut share = agreement.clone();
    let state = share.newest.as_mut().and_then(|newest| newest.state.as_mut());
    if let Some(state) = state.filter(|_| !report.is_controller) {
        state.records.retain(|record| matches!(record.record, Some(Record::Topic(_) | Record::Partition(_))));
    }
    share
}

#[tonic::async_trait]
impl TakeOver for RollCall {
    async fn report(&self, request: Request<NodeReport>) -> Result<Response<ReportReply>, Status> {
        Ok(Response::new(self.answer(request.into_inner())))
    }
}

/// Reports to all controllers until one of them has the agreement or refuses, however long that takes.
pub async fn report(
    config: &NodeConfig,
    report: &NodeReport,
    dial: &Dial,
    status: &NodeStatus,
) -> anyhow::Result<Agreement> {
    let waiting = "waiting until all of Kafka's controllers and brokers have been started with --adopt";
    tracing::info!("{waiting}; nothing is written until then");
    status.set(STATUS_PART, Some(waiting.to_owned()));
    let mut calls: FuturesUnordered<_> = config
        .controllers
        .iter()
        .map(|address| report_to(address.to_string(), report, dial, status))
        .collect();
    let agreement =
        calls.next().await.unwrap_or_else(|| Err(Failure::usage("no controller is configured").into()));
    status.set(STATUS_PART, None);
    agreement
}

async fn report_to(
    address: String,
    report: &NodeReport,
    dial: &Dial,
    status: &NodeStatus,
) -> anyhow::Result<Agreement> {
    let channel = ottla_controller::channel(dial, &address)?;
    let mut client = TakeOverClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let mut said = String::new();
    loop {
        let news = match tokio::time::timeout(CALL_TIMEOUT, client.report(report.clone())).await {
            Ok(Ok(reply)) => {
                let reply = reply.into_inner();
                refuse(reply.obstacles)?;
                if let Some(agreement) = reply.agreement {
                    return Ok(agreement);
                }
                let text = format!(
                    "waiting for these nodes to start with --adopt: {}",
                    kafka::listed(&reply.awaited_nodes)
                );
                (!reply.awaited_nodes.is_empty())
                    .then_some(text)
                    .inspect(|text| status.set(STATUS_PART, Some(text.clone())))
            }
            Ok(Err(error)) if error.code() == Code::Unimplemented => Some(format!(
                "the controller at {address} does not take over a Kafka cluster: was it started with --adopt?"
            )),
            Ok(Err(error)) => {
                Some(format!("the controller at {address} is not responding yet: {}", error.message()))
            }
            Err(_) => None,
        };
        if let Some(news) = news.filter(|news| *news != said) {
            tracing::info!("{news}");
            said = news;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// An error with a line for each obstacle, if there are any.
pub(super) fn refuse(obstacles: Vec<Obstacle>) -> anyhow::Result<()> {
    Failures::check(obstacles.into_iter().map(|one| Failure::new(one.problem).hint(one.hint)).collect())
}
