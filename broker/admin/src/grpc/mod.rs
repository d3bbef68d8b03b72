//! The admin plane, `ottla.admin.v1`. Every node serves it, whatever its roles. It answers questions from the node's own metadata
//! image and sends changes to the active controller.

mod access;
mod audit;
mod clients;
mod configs;
mod describe;
mod items;
mod partitions;
#[cfg(test)]
mod plane_tests;
mod quorum;
mod recovery;
mod registry;
mod tier;
mod tokens;
mod topics;
mod turns;
mod unread;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use axum::middleware::{from_fn, from_fn_with_state};
use ottla_api::context::BrokerContext;
use ottla_api::handlers::authorization::Operation;
use ottla_api::metrics::TrafficHistory;
use ottla_api::own_configs::OwnConfigs;
use ottla_api::quotas::{Quotas, changes};
use ottla_link::{ControllerClient, ImageHandle, LinkError, Question, SubmitError};
use ottla_metadata::acl::AuthorizerOptions;
use ottla_metadata::config::get_i32;
use ottla_partitions::ReplicaManager;
use ottla_proto::admin as proto;
use ottla_proto::admin::ConfigScope;
use ottla_proto::admin::admin_server::{Admin, AdminServer};
use ottla_proto::controller::{self, Failure};
use ottla_security::publish::token_secret;
use ottla_security::{Doors, Principal, TokenSecret};
use ottla_wire::error_code::ErrorCode;
use tokio::runtime::Handle;
use tokio::sync::Mutex;
use tonic::metadata::MetadataValue;
use tonic::service::Routes;
use tonic::{Code, Request, Response, Status};

pub use self::access::node_gate;
use self::access::permit;
pub use self::clients::{ClientConnections, is_node, limit_clients};
pub use self::configs::{source_name, type_name};
use self::turns::Turns;
pub use self::unread::limit_unread;
use crate::work_threads::on_work_threads;

/// How long a question waits for the first metadata of a node that starts.
const READY_PATIENCE: Duration = Duration::from_secs(5);
/// How long a change is tried.
const PATIENCE: Duration = Duration::from_secs(15);

/// What the admin plane of a node needs.
#[derive(Clone)]
pub struct AdminService {
    /// This node.
    pub node_id: i32,
    /// The metadata of the cluster.
    pub image: ImageHandle,
    /// Where commands go.
    pub controller: ControllerClient,
    /// Empty until the broker has opened them; for ever, if the node is none.
    replicas: Arc<OnceLock<Arc<ReplicaManager>>>,
    /// The node's file.
    pub properties: Arc<BTreeMap<String, String>>,
    /// `None`: everybody may do everything.
    pub authorizer: Option<Arc<AuthorizerOptions>>,
    /// `None`: there are no delegation tokens.
    token_secret: Option<TokenSecret>,
    /// Who a caller is that has not shown it.
    pub doors: Doors,
    /// Shared with the node's broker, so that a user has one quota for all ports.
    quotas: Arc<Quotas>,
    /// The last overview of the cluster, with the partitions in trouble and without them.
    overview: Arc<Mutex<Option<(proto::DescribeClusterReply, proto::DescribeClusterReply)>>>,
    /// Sampled as long as the node runs a broker.
    pub traffic: Arc<TrafficHistory>,
    /// Of the node's broker; empty until it has started.
    pub own_configs: Arc<OnceLock<OwnConfigs>>,
    /// The broker itself, from then on.
    pub(crate) broker: Arc<OnceLock<Weak<BrokerContext>>>,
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
        let authorizer = AuthorizerOptions::from_properties(&properties).map(Arc::new);
        let token_secret = token_secret(&properties);
        Self {
            node_id,
            image,
            controller,
            replicas,
            properties,
            authorizer,
            token_secret,
            doors,
            quotas,
            overview: Arc::default(),
            traffic: Arc::default(),
            own_configs: Arc::default(),
            broker: Arc::default(),
        }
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

    /// A node that has just started has no metadata for a moment: the question waits, rather than being answered by nothing.
    pub async fn ready(&self) -> Result<(), Status> {
        if self.image.wait_for(0, READY_PATIENCE).await {
            return Ok(());
        }
        Err(status(
            Code::Unavailable,
            ErrorCode::BrokerNotAvailable,
            &format!(
                "node {} has no metadata yet: it is still starting, or the controller quorum has no leader",
                self.node_id
            ),
            "run 'ottla quorum status', or use another node with --server",
        ))
    }

    /// Refuses changes that are too many for the quota of the caller.
    fn hold_to_quota(&self, by: &Principal, command: &controller::command::Command) -> Result<(), Status> {
        let default_partitions = get_i32(&self.properties, "num.partitions");
        let changes = changes::of_command(command, &self.image.current(), default_partitions);
        // Neither port knows client ids.
        let mut mutations = self.quotas.mutations(by, "", true);
        if changes == 0 || mutations.try_take(changes) {
            return Ok(());
        }
        let wait_seconds = mutations.throttle_time_ms().max(1).unsigned_abs().div_ceil(1_000);
        Err(status(
            Code::ResourceExhausted,
            ErrorCode::ThrottlingQuotaExceeded,
            "you have exceeded your controller_mutation_rate quota",
            &format!("try again in {wait_seconds} s"),
        ))
    }

    /// Refuses a change by a client that had to show who it is, and did not. The metadata can say that it had to, so a node that starts
    /// waits for that first.
    async fn check_change(&self, by: &Principal) -> Result<(), Status> {
        if by.is_anonymous() {
            self.ready().await?;
        }
        self.check_named(by)
    }

    /// Has a command carried out and waits until this node sees it. What it changed gets a line in the audit log.
    async fn submit<R>(&self, by: &Principal, question: impl Into<Question<R>>) -> Result<R, Status> {
        let question = question.into();
        self.check_change(by).await?;
        self.hold_to_quota(by, question.command())?;
        self.submit_unmetered(by, question).await
    }

    /// The same, whatever quota the caller has.
    async fn submit_unmetered<R>(
        &self,
        by: &Principal,
        question: impl Into<Question<R>>,
    ) -> Result<R, Status> {
        let question = question.into();
        self.check_change(by).await?;
        let (deed, what) = audit::deed(question.command());
        let decided = self.controller.submit(question, PATIENCE).await.map_err(|error| match error {
            SubmitError::Link(error) => unavailable(error),
            SubmitError::Refused(code, message) => status(grpc_code(code), code, &message, ""),
        })?;
        if !decided.unchanged {
            tracing::info!(target: "ottla::audit", %by, plane = "admin", what, "{deed}");
        }
        if decided.index > 0 {
            self.image.wait_for(decided.index, PATIENCE).await;
        }
        Ok(decided.reply)
    }
}

fn unavailable(error: LinkError) -> Status {
    status(
        Code::Unavailable,
        ErrorCode::NotController,
        &error.to_string(),
        "run 'ottla quorum status': a majority of the controllers must be running, and when a new cluster starts for the first time, all of them",
    )
}

fn refused(failure: &Failure) -> Status {
    let code = i16::try_from(failure.error_code).map_or(ErrorCode::UnknownServerError, ErrorCode::from_code);
    status(grpc_code(code), code, &failure.message, "")
}

/// A refusal with Kafka's code and what to do in the trailers.
fn status(code: Code, error: ErrorCode, message: &str, hint: &str) -> Status {
    let mut status = Status::new(code, message);
    if let Ok(value) = MetadataValue::try_from(error.name()) {
        status.metadata_mut().insert("ottla-error-code", value);
    }
    if let Some(value) =
        Some(hint).filter(|hint| !hint.is_empty()).and_then(|hint| MetadataValue::try_from(hint).ok())
    {
        status.metadata_mut().insert("ottla-hint", value);
    }
    status
}

/// A field that says what a change is about: one that was forgotten must not mean number 0.
fn given<T>(field: Option<T>, name: &str) -> Result<T, Status> {
    field.ok_or_else(|| too_much(&format!("{name} is missing"), "send it even if it is 0"))
}

/// The refusal of a change that leaves out what it is about, and would change more than anybody means.
fn too_much(message: &str, hint: &str) -> Status {
    status(Code::InvalidArgument, ErrorCode::InvalidRequest, message, hint)
}

fn grpc_code(error: ErrorCode) -> Code {
    match error {
        ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId | ErrorCode::GroupIdNotFound => {
            Code::NotFound
        }
        ErrorCode::TopicAlreadyExists => Code::AlreadyExists,
        ErrorCode::RequestTimedOut | ErrorCode::NotController => Code::Unavailable,
        ErrorCode::ThrottlingQuotaExceeded => Code::ResourceExhausted,
        _ => Code::InvalidArgument,
    }
}

#[tonic::async_trait]
impl Admin for AdminService {
    async fn describe_cluster(
        &self,
        request: Request<proto::DescribeClusterRequest>,
    ) -> Result<Response<proto::DescribeClusterReply>, Status> {
        self.ready().await?;
        // Where the brokers are is for everybody, as in the Kafka protocol; how they are is not.
        let sees_trouble = self.access(&request)?.has_cluster(Operation::Describe);
        let mut reply = self.overview(sees_trouble).await;
        if sees_trouble && request.get_ref().ask_leaders {
            self.add_unserved(&mut reply).await;
        }
        Ok(Response::new(reply))
    }

    async fn describe_quorum(
        &self,
        request: Request<proto::DescribeQuorumRequest>,
    ) -> Result<Response<proto::DescribeQuorumReply>, Status> {
        self.check_describe(&request)?;
        self.quorum().await.map(Response::new)
    }

    async fn change_quorum(
        &self,
        request: Request<proto::ChangeQuorumRequest>,
    ) -> Result<Response<proto::ChangeQuorumReply>, Status> {
        permit(self.access(&request)?.cluster(Operation::Alter))?;
        self.check_change(&Self::caller(&request)?).await?;
        self.change_voters(request.into_inner()).await.map(Response::new)
    }

    async fn list_topics(
        &self,
        request: Request<proto::ListTopicsRequest>,
    ) -> Result<Response<proto::ListTopicsReply>, Status> {
        self.ready().await?;
        let access = self.access(&request)?;
        Ok(Response::new(self.list(&access, request.into_inner().include_internal)))
    }

    async fn describe_topics(
        &self,
        request: Request<proto::DescribeTopicsRequest>,
    ) -> Result<Response<proto::DescribeTopicsReply>, Status> {
        self.ready().await?;
        let access = self.access(&request)?;
        let mut names = request.into_inner().names;
        if names.is_empty() && access.is_bound() {
            names = self.seen(&access);
            if names.is_empty() {
                return Ok(Response::new(proto::DescribeTopicsReply::default()));
            }
        }
        permit(names.iter().try_for_each(|name| access.topic(Operation::Describe, name)))?;
        self.describe(&access, names).await.map(Response::new)
    }

    async fn create_topics(
        &self,
        request: Request<proto::CreateTopicsRequest>,
    ) -> Result<Response<proto::CreateTopicsReply>, Status> {
        let caller = Self::caller(&request)?;
        let access = self.access(&request)?;
        let request = request.into_inner();
        permit(request.topics.iter().try_for_each(|topic| access.create_topic(&topic.name)))?;
        self.create(&caller, request).await.map(Response::new)
    }

    async fn delete_topics(
        &self,
        request: Request<proto::DeleteTopicsRequest>,
    ) -> Result<Response<proto::DeleteTopicsReply>, Status> {
        let caller = Self::caller(&request)?;
        let access = self.access(&request)?;
        let names = request.into_inner().names;
        permit(names.iter().try_for_each(|name| access.topic(Operation::Delete, name)))?;
        self.delete(&caller, names).await.map(Response::new)
    }

    async fn create_partitions(
        &self,
        request: Request<proto::CreatePartitionsRequest>,
    ) -> Result<Response<proto::CreatePartitionsReply>, Status> {
        let caller = Self::caller(&request)?;
        permit(self.access(&request)?.topic(Operation::Alter, &request.get_ref().name))?;
        self.add_partitions(&caller, request.into_inner()).await.map(Response::new)
    }

    async fn describe_configs(
        &self,
        request: Request<proto::DescribeConfigsRequest>,
    ) -> Result<Response<proto::DescribeConfigsReply>, Status> {
        self.ready().await?;
        let asked = request.get_ref();
        permit(configs::right(
            &self.access(&request)?,
            Operation::DescribeConfigs,
            asked.scope(),
            &asked.name,
        ))?;
        self.configs(&request.into_inner()).map(Response::new)
    }

    async fn alter_configs(
        &self,
        request: Request<proto::AlterConfigsRequest>,
    ) -> Result<Response<proto::AlterConfigsReply>, Status> {
        let caller = Self::caller(&request)?;
        let asked = request.get_ref();
        let access = self.access(&request)?;
        permit(configs::right(&access, Operation::AlterConfigs, asked.scope(), &asked.name))?;
        if asked.scope() == ConfigScope::Group {
            let check =
                |(setting, value): (&String, &String)| access.group_setting(&asked.name, setting, value);
            permit(asked.set.iter().try_for_each(check))?;
        }
        self.set_configs(&caller, request.into_inner()).await.map(Response::new)
    }

    async fn list_config_resources(
        &self,
        request: Request<proto::ListConfigResourcesRequest>,
    ) -> Result<Response<proto::ListConfigResourcesReply>, Status> {
        self.ready().await?;
        permit(self.access(&request)?.cluster(Operation::DescribeConfigs))?;
        Ok(Response::new(proto::ListConfigResourcesReply { resources: self.config_resources() }))
    }

    async fn move_partitions(
        &self,
        request: Request<proto::MovePartitionsRequest>,
    ) -> Result<Response<proto::PartitionResults>, Status> {
        let caller = Self::caller(&request)?;
        permit(self.access(&request)?.cluster(Operation::Alter))?;
        self.move_all(&caller, request.into_inner()).await.map(Response::new)
    }

    async fn elect_leaders(
        &self,
        request: Request<proto::ElectLeadersRequest>,
    ) -> Result<Response<proto::PartitionResults>, Status> {
        let caller = Self::caller(&request)?;
        permit(self.access(&request)?.cluster(Operation::Alter))?;
        self.elect(&caller, request.into_inner()).await.map(Response::new)
    }

    async fn describe_features(
        &self,
        _: Request<proto::DescribeFeaturesRequest>,
    ) -> Result<Response<proto::DescribeFeaturesReply>, Status> {
        self.ready().await?;
        Ok(Response::new(self.features()))
    }

    async fn update_feature(
        &self,
        request: Request<proto::UpdateFeatureRequest>,
    ) -> Result<Response<proto::UpdateFeatureReply>, Status> {
        let caller = Self::caller(&request)?;
        permit(self.access(&request)?.cluster(Operation::Alter))?;
        self.set_feature(&caller, request.into_inner()).await.map(Response::new)
    }

    async fn unregister_broker(
        &self,
        request: Request<proto::UnregisterBrokerRequest>,
    ) -> Result<Response<proto::UnregisterBrokerReply>, Status> {
        let caller = Self::caller(&request)?;
        permit(self.access(&request)?.cluster(Operation::Alter))?;
        let broker_id = given(request.into_inner().broker_id, "broker_id")?;
        self.forget_broker(&caller, broker_id).await.map(Response::new)
    }

    async fn describe_replicas(
        &self,
        request: Request<proto::DescribeReplicasRequest>,
    ) -> Result<Response<proto::DescribeReplicasReply>, Status> {
        self.check_describe(&request)?;
        Ok(Response::new(self.own_replicas(&request.into_inner().topics)))
    }

    async fn describe_traffic(
        &self,
        request: Request<proto::DescribeTrafficRequest>,
    ) -> Result<Response<proto::DescribeTrafficReply>, Status> {
        self.check_describe(&request)?;
        let samples = self.traffic.samples();
        Ok(Response::new(proto::DescribeTrafficReply { node_id: self.node_id, samples }))
    }

    async fn check_tier(
        &self,
        request: Request<proto::CheckTierRequest>,
    ) -> Result<Response<proto::CheckTierReply>, Status> {
        // Also if it deletes nothing, because the store charges for requests.
        permit(self.access(&request)?.cluster(Operation::Alter))?;
        if request.get_ref().delete_orphans {
            self.check_change(&Self::caller(&request)?).await?;
        }
        self.compare_with_store(request.into_inner()).await.map(Response::new)
    }

    async fn recover_tier(
        &self,
        request: Request<proto::RecoverTierRequest>,
    ) -> Result<Response<proto::RecoverTierReply>, Status> {
        let caller = Self::caller(&request)?;
        self.ready().await?;
        let access = self.access(&request)?;
        permit(
            [Operation::Alter, Operation::AlterConfigs, Operation::Create]
                .into_iter()
                .try_for_each(|right| access.cluster(right)),
        )?;
        self.recover(&caller, request.into_inner()).await.map(Response::new)
    }

    async fn list_acls(
        &self,
        request: Request<proto::ListAclsRequest>,
    ) -> Result<Response<proto::ListAclsReply>, Status> {
        self.ready().await?;
        self.check_describe(&request)?;
        let acls = self.acls(request.into_inner().filter.unwrap_or_default())?;
        Ok(Response::new(proto::ListAclsReply { acls }))
    }

    async fn create_acls(
        &self,
        request: Request<proto::CreateAclsRequest>,
    ) -> Result<Response<proto::CreateAclsReply>, Status> {
        let caller = Self::caller(&request)?;
        permit(self.access(&request)?.cluster(Operation::Alter))?;
        self.add_acls(&caller, request.into_inner().acls).await?;
        Ok(Response::new(proto::CreateAclsReply {}))
    }

    async fn delete_acls(
        &self,
        request: Request<proto::DeleteAclsRequest>,
    ) -> Result<Response<proto::DeleteAclsReply>, Status> {
        let caller = Self::caller(&request)?;
        permit(self.access(&request)?.cluster(Operation::Alter))?;
        let acls = self.remove_acls(&caller, request.into_inner().filter.unwrap_or_default()).await?;
        Ok(Response::new(proto::DeleteAclsReply { acls }))
    }

    async fn list_users(
        &self,
        request: Request<proto::ListUsersRequest>,
    ) -> Result<Response<proto::ListUsersReply>, Status> {
        self.ready().await?;
        let with_keys = request.get_ref().with_keys;
        // They let somebody pretend to be a node, and try passwords at leisure.
        let operation = if with_keys { Operation::Alter } else { Operation::Describe };
        permit(self.access(&request)?.cluster(operation))?;
        Ok(Response::new(proto::ListUsersReply { users: self.users(with_keys) }))
    }

    async fn alter_user(
        &self,
        request: Request<proto::AlterUserRequest>,
    ) -> Result<Response<proto::AlterUserReply>, Status> {
        let caller = Self::caller(&request)?;
        permit(self.access(&request)?.cluster(Operation::Alter))?;
        self.change_user(&caller, request.into_inner()).await?;
        Ok(Response::new(proto::AlterUserReply {}))
    }

    async fn list_quotas(
        &self,
        request: Request<proto::ListQuotasRequest>,
    ) -> Result<Response<proto::ListQuotasReply>, Status> {
        self.ready().await?;
        permit(self.access(&request)?.cluster(Operation::DescribeConfigs))?;
        Ok(Response::new(proto::ListQuotasReply { quotas: self.quotas()? }))
    }

    async fn alter_quota(
        &self,
        request: Request<proto::AlterQuotaRequest>,
    ) -> Result<Response<proto::AlterQuotaReply>, Status> {
        let caller = Self::caller(&request)?;
        permit(self.access(&request)?.cluster(Operation::AlterConfigs))?;
        self.change_quota(&caller, request.into_inner()).await?;
        Ok(Response::new(proto::AlterQuotaReply {}))
    }

    async fn create_token(
        &self,
        request: Request<proto::CreateTokenRequest>,
    ) -> Result<Response<proto::Token>, Status> {
        self.ready().await?;
        self.make_token(request).await.map(Response::new)
    }

    async fn list_tokens(
        &self,
        request: Request<proto::ListTokensRequest>,
    ) -> Result<Response<proto::ListTokensReply>, Status> {
        self.ready().await?;
        Ok(Response::new(proto::ListTokensReply { tokens: self.tokens(&request)? }))
    }

    async fn change_token(
        &self,
        request: Request<proto::ChangeTokenRequest>,
    ) -> Result<Response<proto::ChangeTokenReply>, Status> {
        self.ready().await?;
        self.end_token_later(request).await.map(Response::new)
    }

    async fn call_registry(
        &self,
        request: Request<proto::CallRegistryRequest>,
    ) -> Result<Response<proto::CallRegistryReply>, Status> {
        self.ready().await?;
        self.ask_registry(request).await.map(Response::new)
    }
}
