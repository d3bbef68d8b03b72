//! The way of every change: count it against the caller's quota, send it to the active controller, write the audit log, and wait until
//! this node has seen it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ottla_api::operations::audit::Author;
use ottla_api::operations::controller::{await_image, submit};
use ottla_api::quotas::{Quotas, changes};
use ottla_link::{ControllerClient, ImageHandle, Question};
use ottla_metadata::config::get_i32;
use ottla_proto::controller;
use ottla_security::Principal;
use ottla_security::turns::Turn;
use ottla_wire::error_code::ErrorCode;

use super::error::{AdminError, Kind};
use super::rights::Rights;

/// How long a question waits for the first metadata of a node that starts.
const READY_PATIENCE: Duration = Duration::from_secs(5);
/// How long a change is tried.
const PATIENCE: Duration = Duration::from_secs(15);

tokio::task_local! {
    /// The turn of the call that this task answers. A change keeps it until the controller has answered, even if the caller has left.
    pub static TURN: Arc<Turn>;
}

/// `None`: the caller is a node, and nodes take no turns.
pub(super) fn current_turn() -> Option<Arc<Turn>> {
    TURN.try_with(Arc::clone).ok()
}

/// Waits for the first metadata of a node that has just started.
pub(super) async fn await_metadata(node_id: i32, image: &ImageHandle) -> Result<(), AdminError> {
    if image.wait_for(0, READY_PATIENCE).await {
        return Ok(());
    }
    Err(AdminError::new(
        Kind::Unavailable,
        ErrorCode::BrokerNotAvailable,
        &format!(
            "node {node_id} has no metadata yet: it is still starting, or the controller quorum has no leader"
        ),
        "run 'ottla quorum status', or use another node with --server",
    ))
}

/// See the module. Check the caller's rights before you submit a change.
pub struct Changes {
    node_id: i32,
    image: ImageHandle,
    controller: ControllerClient,
    properties: Arc<BTreeMap<String, String>>,
    rights: Rights,
    /// Shared with the node's broker, so that a user has one quota for all ports.
    quotas: Arc<Quotas>,
}

impl Changes {
    pub(super) fn new(
        node_id: i32,
        image: ImageHandle,
        controller: ControllerClient,
        properties: Arc<BTreeMap<String, String>>,
        rights: Rights,
        quotas: Arc<Quotas>,
    ) -> Self {
        Self { node_id, image, controller, properties, rights, quotas }
    }

    /// Has a command carried out and waits until this node sees it. What it changed gets a line in the audit log.
    pub async fn submit<R: Send + 'static>(
        &self,
        by: &Principal,
        question: impl Into<Question<R>>,
    ) -> Result<R, AdminError> {
        let question = question.into();
        self.check_change(by).await?;
        self.hold_to_quota(by, question.command())?;
        self.submit_unmetered(by, question).await
    }

    /// The same, whatever quota the caller has.
    pub async fn submit_unmetered<R: Send + 'static>(
        &self,
        by: &Principal,
        question: impl Into<Question<R>>,
    ) -> Result<R, AdminError> {
        let question = question.into();
        self.check_change(by).await?;
        let decided = submit(&self.controller, Author::admin(by), current_turn(), question, PATIENCE).await?;
        Ok(await_image(&self.image, decided, PATIENCE).await)
    }

    /// Refuses a change by a client that had to show who it is, and did not. The metadata can say that it had to, so a node that starts
    /// waits for that first.
    pub async fn check_change(&self, by: &Principal) -> Result<(), AdminError> {
        if by.is_anonymous() {
            await_metadata(self.node_id, &self.image).await?;
        }
        self.rights.check_named(by)
    }

    /// Refuses changes that are too many for the quota of the caller.
    fn hold_to_quota(
        &self,
        by: &Principal,
        command: &controller::command::Command,
    ) -> Result<(), AdminError> {
        let default_partitions = get_i32(&self.properties, "num.partitions");
        let changes = changes::of_command(command, &self.image.current(), default_partitions);
        // Neither port knows client ids.
        let mut mutations = self.quotas.mutations(by, "", true);
        if changes == 0 || mutations.try_take(changes) {
            return Ok(());
        }
        let wait_seconds = mutations.throttle_time_ms().max(1).unsigned_abs().div_ceil(1_000);
        Err(AdminError::new(
            Kind::ResourceExhausted,
            ErrorCode::ThrottlingQuotaExceeded,
            "you have exceeded your controller_mutation_rate quota",
            &format!("try again in {wait_seconds} s"),
        ))
    }
}
