//! What operations use of a node, whatever its roles.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};

use ottla_api::context::BrokerContext;
use ottla_api::metrics::TrafficHistory;
use ottla_api::own_configs::OwnConfigs;
use ottla_api::quotas::Quotas;
use ottla_link::{ControllerClient, ImageHandle};
use ottla_metadata::acl::AuthorizerOptions;
use ottla_partitions::ReplicaManager;
use ottla_security::publish::token_secret;
use ottla_security::{Doors, TokenSecret};

use super::changes::{Changes, await_metadata};
use super::error::AdminError;
use super::rights::Rights;

/// This node, as the gRPC service and the HTTP ports share it.
pub struct Node {
    /// `node.id`.
    pub id: i32,
    /// The metadata, as far as this node has it.
    pub image: ImageHandle,
    /// Reaches the active controller.
    pub controller: ControllerClient,
    /// The node's file.
    pub properties: Arc<BTreeMap<String, String>>,
    /// Decides what a caller may do.
    pub rights: Rights,
    pub(crate) changes: Changes,
    /// `None`: there are no delegation tokens.
    pub(super) token_secret: Option<TokenSecret>,
    /// Empty until the broker has opened them; for ever, if the node is none.
    pub(crate) replicas: Arc<OnceLock<Arc<ReplicaManager>>>,
    /// Sampled as long as the node runs a broker.
    pub traffic: Arc<TrafficHistory>,
    /// Of the node's broker; empty until it has started.
    pub(super) own_configs: OnceLock<OwnConfigs>,
    /// The broker itself, from then on.
    broker: OnceLock<Weak<BrokerContext>>,
}

impl Node {
    pub(crate) fn new(
        id: i32,
        image: ImageHandle,
        controller: ControllerClient,
        replicas: Arc<OnceLock<Arc<ReplicaManager>>>,
        properties: Arc<BTreeMap<String, String>>,
        doors: Doors,
        quotas: Arc<Quotas>,
    ) -> Self {
        let rights = Rights::new(AuthorizerOptions::from_properties(&properties), doors, image.clone());
        Self {
            changes: Changes::new(
                id,
                image.clone(),
                controller.clone(),
                Arc::clone(&properties),
                rights.clone(),
                quotas,
            ),
            token_secret: token_secret(&properties),
            id,
            image,
            controller,
            properties,
            rights,
            replicas,
            traffic: Arc::default(),
            own_configs: OnceLock::new(),
            broker: OnceLock::new(),
        }
    }

    /// The node's broker has started.
    pub fn attach(&self, context: &Arc<BrokerContext>) {
        // Nobody else sets them.
        drop(self.own_configs.set(context.own_configs.clone()));
        drop(self.broker.set(Arc::downgrade(context)));
    }

    /// The node's broker, while it runs.
    pub fn broker(&self) -> Option<Arc<BrokerContext>> {
        self.broker.get().and_then(Weak::upgrade)
    }

    /// A node that has just started has no metadata for a moment: the question waits, rather than being answered by nothing.
    pub async fn ready(&self) -> Result<(), AdminError> {
        await_metadata(self.id, &self.image).await
    }
}
