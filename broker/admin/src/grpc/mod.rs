//! The admin plane, `ottla.admin.v1`. Every node serves it, whatever its roles. Its methods find out who calls, and leave the rest to the
//! functions in `operations`. Only the work with tiered storage and the schema registry is in this folder.

mod callers;
mod clients;
mod errors;
mod items;
#[cfg(test)]
mod plane_tests;
mod recovery;
mod registry;
mod tier;
mod turns;
mod unread;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use axum::middleware::{from_fn, from_fn_with_state};
use ottla_api::quotas::Quotas;
use ottla_link::{ControllerClient, ImageHandle};
use ottla_partitions::ReplicaManager;
use ottla_proto::admin as proto;
use ottla_proto::admin::admin_server::{Admin, AdminServer};
use ottla_security::Doors;
use tokio::runtime::Handle;
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use self::callers::identify;
pub use self::callers::node_gate;
pub use self::clients::{ClientConnections, is_node, limit_clients};
use self::errors::status;
use self::turns::Turns;
pub use self::unread::limit_unread;
use crate::operations::cluster::{self, Overview};
use crate::operations::{Node, acls, configs, features, partitions, quorum, quotas, tokens, topics, users};
use crate::work_threads::on_work_threads;

/// The admin plane of a node.
#[derive(Clone)]
pub struct AdminService {
    /// What the console shares with it.
    pub node: Arc<Node>,
    overview: Arc<Overview>,
}

impl AdminService {
    /// `properties` are the node's static ones.
    pub fn new(
        node_id: i32,
        image: ImageHandle,
        controller: ControllerClient,
        replicas: Arc<OnceLock<Arc<ReplicaManager>>>,
        properties: Arc<BTreeMap<String, String>>,
        doors: Doors,
        quotas: Arc<Quotas>,
    ) -> Self {
        let node = Node::new(node_id, image, controller, replicas, properties, doors, quotas);
        Self { node: Arc::new(node), overview: Arc::default() }
    }

    /// The gRPC service.
    pub fn into_server(self) -> AdminServer<Self> {
        AdminServer::new(self)
    }

    /// The gRPC service, which works on the caller's runtime, whichever threads its connections have. That includes writing the answers:
    /// one can describe the whole cluster.
    pub fn routes(&self) -> Routes {
        let routes = Routes::new(self.clone().into_server()).into_axum_router();
        routes
            .route_layer(from_fn(unread::limit))
            .route_layer(from_fn_with_state(Arc::<Turns>::default(), turns::take))
            .route_layer(from_fn_with_state(Handle::current(), on_work_threads))
            .into()
    }
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn describe_cluster(
        &self,
        request: Request<proto::DescribeClusterRequest>,
    ) -> Result<Response<proto::DescribeClusterReply>, Status> {
        let (by, asked) = identify(request)?;
        Ok(Response::new(cluster::describe(&self.node, &by, &self.overview, asked.ask_leaders).await?))
    }

    async fn describe_quorum(
        &self,
        request: Request<proto::DescribeQuorumRequest>,
    ) -> Result<Response<proto::DescribeQuorumReply>, Status> {
        let (by, _) = identify(request)?;
        Ok(Response::new(quorum::describe(&self.node, &by).await?))
    }

    async fn change_quorum(
        &self,
        request: Request<proto::ChangeQuorumRequest>,
    ) -> Result<Response<proto::ChangeQuorumReply>, Status> {
        let (by, asked) = identify(request)?;
        Ok(Response::new(quorum::change(&self.node, &by, asked).await?))
    }

    async fn list_topics(
        &self,
        request: Request<proto::ListTopicsRequest>,
    ) -> Result<Response<proto::ListTopicsReply>, Status> {
        let (by, asked) = identify(request)?;
        let topics = topics::list(&self.node, &by, asked.include_internal).await?;
        Ok(Response::new(proto::ListTopicsReply { topics }))
    }

    async fn describe_topics(
        &self,
        request: Request<proto::DescribeTopicsRequest>,
    ) -> Result<Response<proto::DescribeTopicsReply>, Status> {
        let (by, asked) = identify(request)?;
        let topics = topics::describe(&self.node, &by, asked.names).await?;
        Ok(Response::new(proto::DescribeTopicsReply { topics }))
    }

    async fn create_topics(
        &self,
        request: Request<proto::CreateTopicsRequest>,
    ) -> Result<Response<proto::CreateTopicsReply>, Status> {
        let (by, asked) = identify(request)?;
        let topics = topics::create(&self.node, &by, asked.topics, asked.validate_only).await?;
        Ok(Response::new(proto::CreateTopicsReply { topics }))
    }

    async fn delete_topics(
        &self,
        request: Request<proto::DeleteTopicsRequest>,
    ) -> Result<Response<proto::DeleteTopicsReply>, Status> {
        let (by, asked) = identify(request)?;
        let topics = topics::delete(&self.node, &by, asked.names).await?;
        Ok(Response::new(proto::DeleteTopicsReply { topics }))
    }

    async fn create_partitions(
        &self,
        request: Request<proto::CreatePartitionsRequest>,
    ) -> Result<Response<proto::CreatePartitionsReply>, Status> {
        let (by, asked) = identify(request)?;
        let topic = topics::add_partitions(&self.node, &by, asked).await?;
        Ok(Response::new(proto::CreatePartitionsReply { topic }))
    }

    async fn describe_configs(
        &self,
        request: Request<proto::DescribeConfigsRequest>,
    ) -> Result<Response<proto::DescribeConfigsReply>, Status> {
        let (by, asked) = identify(request)?;
        let configs = configs::describe(&self.node, &by, asked.scope(), &asked.name, &asked.keys).await?;
        Ok(Response::new(proto::DescribeConfigsReply { configs }))
    }

    async fn alter_configs(
        &self,
        request: Request<proto::AlterConfigsRequest>,
    ) -> Result<Response<proto::AlterConfigsReply>, Status> {
        let is_forwarded = request.metadata().contains_key(configs::FORWARDED);
        let (by, asked) = identify(request)?;
        if is_forwarded {
            configs::check_forwarded(&self.node, &by, asked).await?;
        } else {
            configs::alter(&self.node, &by, asked).await?;
        }
        Ok(Response::new(proto::AlterConfigsReply {}))
    }

    async fn list_config_resources(
        &self,
        request: Request<proto::ListConfigResourcesRequest>,
    ) -> Result<Response<proto::ListConfigResourcesReply>, Status> {
        let (by, _) = identify(request)?;
        let resources = configs::list_resources(&self.node, &by).await?;
        Ok(Response::new(proto::ListConfigResourcesReply { resources }))
    }

    async fn move_partitions(
        &self,
        request: Request<proto::MovePartitionsRequest>,
    ) -> Result<Response<proto::PartitionResults>, Status> {
        let (by, asked) = identify(request)?;
        Ok(Response::new(partitions::reassign(&self.node, &by, asked).await?))
    }

    async fn elect_leaders(
        &self,
        request: Request<proto::ElectLeadersRequest>,
    ) -> Result<Response<proto::PartitionResults>, Status> {
        let (by, asked) = identify(request)?;
        Ok(Response::new(partitions::elect_leaders(&self.node, &by, asked).await?))
    }

    async fn describe_features(
        &self,
        _: Request<proto::DescribeFeaturesRequest>,
    ) -> Result<Response<proto::DescribeFeaturesReply>, Status> {
        let features = features::describe(&self.node).await?;
        Ok(Response::new(proto::DescribeFeaturesReply { features }))
    }

    async fn update_feature(
        &self,
        request: Request<proto::UpdateFeatureRequest>,
    ) -> Result<Response<proto::UpdateFeatureReply>, Status> {
        let (by, asked) = identify(request)?;
        features::update(&self.node, &by, asked).await?;
        Ok(Response::new(proto::UpdateFeatureReply {}))
    }

    async fn unregister_broker(
        &self,
        request: Request<proto::UnregisterBrokerRequest>,
    ) -> Result<Response<proto::UnregisterBrokerReply>, Status> {
        let (by, asked) = identify(request)?;
        cluster::unregister_broker(&self.node, &by, asked.broker_id).await?;
        Ok(Response::new(proto::UnregisterBrokerReply {}))
    }

    async fn describe_replicas(
        &self,
        request: Request<proto::DescribeReplicasRequest>,
    ) -> Result<Response<proto::DescribeReplicasReply>, Status> {
        let (by, asked) = identify(request)?;
        Ok(Response::new(cluster::describe_replicas(&self.node, &by, &asked.topics)?))
    }

    async fn describe_traffic(
        &self,
        request: Request<proto::DescribeTrafficRequest>,
    ) -> Result<Response<proto::DescribeTrafficReply>, Status> {
        let (by, _) = identify(request)?;
        let samples = cluster::describe_traffic(&self.node, &by)?;
        Ok(Response::new(proto::DescribeTrafficReply { node_id: self.node.id, samples }))
    }

    async fn check_tier(
        &self,
        request: Request<proto::CheckTierRequest>,
    ) -> Result<Response<proto::CheckTierReply>, Status> {
        let (by, asked) = identify(request)?;
        Ok(Response::new(tier::check(&self.node, &by, asked).await?))
    }

    async fn recover_tier(
        &self,
        request: Request<proto::RecoverTierRequest>,
    ) -> Result<Response<proto::RecoverTierReply>, Status> {
        let (by, asked) = identify(request)?;
        Ok(Response::new(recovery::recover(&self.node, &by, asked).await?))
    }

    async fn list_acls(
        &self,
        request: Request<proto::ListAclsRequest>,
    ) -> Result<Response<proto::ListAclsReply>, Status> {
        let (by, asked) = identify(request)?;
        let acls = acls::list(&self.node, &by, asked.filter.unwrap_or_default()).await?;
        Ok(Response::new(proto::ListAclsReply { acls }))
    }

    async fn create_acls(
        &self,
        request: Request<proto::CreateAclsRequest>,
    ) -> Result<Response<proto::CreateAclsReply>, Status> {
        let (by, asked) = identify(request)?;
        acls::create(&self.node, &by, asked.acls).await?;
        Ok(Response::new(proto::CreateAclsReply {}))
    }

    async fn delete_acls(
        &self,
        request: Request<proto::DeleteAclsRequest>,
    ) -> Result<Response<proto::DeleteAclsReply>, Status> {
        let (by, asked) = identify(request)?;
        let acls = acls::delete(&self.node, &by, asked.filter.unwrap_or_default()).await?;
        Ok(Response::new(proto::DeleteAclsReply { acls }))
    }

    async fn list_users(
        &self,
        request: Request<proto::ListUsersRequest>,
    ) -> Result<Response<proto::ListUsersReply>, Status> {
        let (by, asked) = identify(request)?;
        let users = users::list(&self.node, &by, asked.with_keys).await?;
        Ok(Response::new(proto::ListUsersReply { users }))
    }

    async fn alter_user(
        &self,
        request: Request<proto::AlterUserRequest>,
    ) -> Result<Response<proto::AlterUserReply>, Status> {
        let (by, asked) = identify(request)?;
        users::alter(&self.node, &by, asked).await?;
        Ok(Response::new(proto::AlterUserReply {}))
    }

    async fn list_quotas(
        &self,
        request: Request<proto::ListQuotasRequest>,
    ) -> Result<Response<proto::ListQuotasReply>, Status> {
        let (by, _) = identify(request)?;
        let quotas = quotas::list(&self.node, &by).await?;
        Ok(Response::new(proto::ListQuotasReply { quotas }))
    }

    async fn alter_quota(
        &self,
        request: Request<proto::AlterQuotaRequest>,
    ) -> Result<Response<proto::AlterQuotaReply>, Status> {
        let (by, asked) = identify(request)?;
        quotas::alter(&self.node, &by, asked).await?;
        Ok(Response::new(proto::AlterQuotaReply {}))
    }

    async fn create_token(
        &self,
        request: Request<proto::CreateTokenRequest>,
    ) -> Result<Response<proto::Token>, Status> {
        let (by, asked) = identify(request)?;
        Ok(Response::new(tokens::create(&self.node, &by, asked).await?))
    }

    async fn list_tokens(
        &self,
        request: Request<proto::ListTokensRequest>,
    ) -> Result<Response<proto::ListTokensReply>, Status> {
        let (by, asked) = identify(request)?;
        let tokens = tokens::list(&self.node, &by, &asked.owners).await?;
        Ok(Response::new(proto::ListTokensReply { tokens }))
    }

    async fn change_token(
        &self,
        request: Request<proto::ChangeTokenRequest>,
    ) -> Result<Response<proto::ChangeTokenReply>, Status> {
        let (by, asked) = identify(request)?;
        let expiry_ms = tokens::change(&self.node, &by, asked).await?;
        Ok(Response::new(proto::ChangeTokenReply { expiry_ms }))
    }

    async fn call_registry(
        &self,
        request: Request<proto::CallRegistryRequest>,
    ) -> Result<Response<proto::CallRegistryReply>, Status> {
        let (by, asked) = identify(request)?;
        Ok(Response::new(registry::call(&self.node, &by, asked).await?))
    }
}
