//! Reads the header of a request, finds its handler in the table of APIs, and calls it.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use ottla_api::authorization::Operation;
use ottla_api::context::BrokerContext;
use ottla_api::metrics::Handled;
use ottla_api::network::Handler;
use ottla_api::quotas::{RequestCharge, WriteCharge};
use ottla_coordinator_runtime::caller::Caller;
use ottla_metadata::config::get_i32;
use ottla_wire::api::ApiKey;
use ottla_wire::decode::{DecodeError, Decoder};
use ottla_wire::header::RequestHeader;
use ottla_wire::messages::{self, Message};

use super::{Answer, Call, Client};

/// Log target of spans. No log event uses it, so log levels neither show nor hide spans.
pub(crate) const SPAN_TARGET: &str = "ottla::span";

/// Routes requests to handlers; shared by all connections.
pub struct Dispatcher {
    /// What handlers use.
    pub(super) context: Arc<BrokerContext>,
    /// See [`ITEMS_MAX`].
    items_max: usize,
}

/// Items that all lists of one request may have together.
const ITEMS_MAX: &str = "ottla.request.items.max";

/// Lists every API once. The broker advertises and routes these, and the reference page shows them. `client` marks the handlers that also
/// get the connection's [`Client`].
macro_rules! routes {
    ($($key:ident => $module:ident($request:ident $(, $client:ident)?),)*) => {
        /// All APIs that this broker serves, with all versions of `ottla_wire::api`.
        pub const SERVED: &[ApiKey] = &[$(ApiKey::$key,)*];

        impl Dispatcher {
            fn route(&self, client: &mut Client, call: Call, decoder: &mut Decoder) -> Answer {
                match call.api_key {
                    $(ApiKey::$key => match decode::<messages::$request>(&call, decoder) {
                        Ok(request) => super::$module::handle(&self.context, $({ let $client = client; $client },)? call, request),
                        Err(reason) => Answer::Close(reason),
                    },)*
                }
            }
        }
    };
}

routes! {
    Produce => produce(ProduceRequest, client),
    Fetch => fetch(FetchRequest, client),
    ListOffsets => list_offsets(ListOffsetsRequest),
    Metadata => metadata(MetadataRequest, client),
    OffsetCommit => offset_commit(OffsetCommitRequest),
    OffsetFetch => offset_fetch(OffsetFetchRequest),
    FindCoordinator => find_coordinator(FindCoordinatorRequest),
    JoinGroup => join_group(JoinGroupRequest),
    Heartbeat => heartbeat(HeartbeatRequest),
    LeaveGroup => leave_group(LeaveGroupRequest),
    SyncGroup => sync_group(SyncGroupRequest),
    DescribeGroups => describe_groups(DescribeGroupsRequest),
    ListGroups => list_groups(ListGroupsRequest),
    ApiVersions => api_versions(ApiVersionsRequest, client),
    CreateTopics => create_topics(CreateTopicsRequest),
    DeleteTopics => delete_topics(DeleteTopicsRequest),
    DeleteRecords => delete_records(DeleteRecordsRequest),
    InitProducerId => init_producer_id(InitProducerIdRequest),
    AddPartitionsToTxn => add_partitions_to_txn(AddPartitionsToTxnRequest),
    AddOffsetsToTxn => add_offsets_to_txn(AddOffsetsToTxnRequest),
    EndTxn => end_txn(EndTxnRequest),
    WriteTxnMarkers => write_txn_markers(WriteTxnMarkersRequest),
    TxnOffsetCommit => txn_offset_commit(TxnOffsetCommitRequest),
    OffsetForLeaderEpoch => offset_for_leader_epoch(OffsetForLeaderEpochRequest),
    DescribeConfigs => describe_configs(DescribeConfigsRequest),
    AlterConfigs => alter_configs(AlterConfigsRequest),
    AlterReplicaLogDirs => alter_replica_log_dirs(AlterReplicaLogDirsRequest),
    DescribeLogDirs => describe_log_dirs(DescribeLogDirsRequest),
    CreatePartitions => create_partitions(CreatePartitionsRequest),
    DeleteGroups => delete_groups(DeleteGroupsRequest),
    ElectLeaders => elect_leaders(ElectLeadersRequest),
    IncrementalAlterConfigs => incremental_alter_configs(IncrementalAlterConfigsRequest),
    AlterPartitionReassignments => alter_partition_reassignments(AlterPartitionReassignmentsRequest),
    ListPartitionReassignments => list_partition_reassignments(ListPartitionReassignmentsRequest),
    OffsetDelete => offset_delete(OffsetDeleteRequest),
    DescribeQuorum => describe_quorum(DescribeQuorumRequest),
    AddRaftVoter => add_raft_voter(AddRaftVoterRequest),
    RemoveRaftVoter => remove_raft_voter(RemoveRaftVoterRequest),
    UpdateFeatures => update_features(UpdateFeaturesRequest),
    DescribeCluster => describe_cluster(DescribeClusterRequest),
    UnregisterBroker => unregister_broker(UnregisterBrokerRequest),
    UnregisterController => unregister_controller(UnregisterControllerRequest),
    GetTelemetrySubscriptions => get_telemetry_subscriptions(GetTelemetrySubscriptionsRequest, client),
    PushTelemetry => push_telemetry(PushTelemetryRequest, client),
    ListConfigResources => list_config_resources(ListConfigResourcesRequest),
    SaslHandshake => sasl_handshake(SaslHandshakeRequest),
    SaslAuthenticate => sasl_authenticate(SaslAuthenticateRequest),
    ConsumerGroupHeartbeat => consumer_group_heartbeat(ConsumerGroupHeartbeatRequest),
    ConsumerGroupDescribe => consumer_group_describe(ConsumerGroupDescribeRequest),
    DescribeProducers => describe_producers(DescribeProducersRequest),
    DescribeTransactions => describe_transactions(DescribeTransactionsRequest),
    ListTransactions => list_transactions(ListTransactionsRequest),
    DescribeTopicPartitions => describe_topic_partitions(DescribeTopicPartitionsRequest),
    DescribeAcls => describe_acls(DescribeAclsRequest),
    CreateAcls => create_acls(CreateAclsRequest),
    DeleteAcls => delete_acls(DeleteAclsRequest),
    CreateDelegationToken => create_delegation_token(CreateDelegationTokenRequest),
    RenewDelegationToken => renew_delegation_token(RenewDelegationTokenRequest),
    ExpireDelegationToken => expire_delegation_token(ExpireDelegationTokenRequest),
    DescribeDelegationToken => describe_delegation_token(DescribeDelegationTokenRequest),
    DescribeClientQuotas => describe_client_quotas(DescribeClientQuotasRequest),
    AlterClientQuotas => alter_client_quotas(AlterClientQuotasRequest),
    DescribeUserScramCredentials => describe_user_scram_credentials(DescribeUserScramCredentialsRequest),
    AlterUserScramCredentials => alter_user_scram_credentials(AlterUserScramCredentialsRequest),
    StreamsGroupHeartbeat => streams_group_heartbeat(StreamsGroupHeartbeatRequest),
    StreamsGroupDescribe => streams_group_describe(StreamsGroupDescribeRequest),
    StreamsGroupTopologyDescriptionUpdate => streams_group_topology_description_update(
        StreamsGroupTopologyDescriptionUpdateRequest
    ),
    ShareGroupHeartbeat => share_group_heartbeat(ShareGroupHeartbeatRequest),
    ShareGroupDescribe => share_group_describe(ShareGroupDescribeRequest),
    ShareFetch => share_fetch(ShareFetchRequest, client),
    ShareAcknowledge => share_acknowledge(ShareAcknowledgeRequest),
    InitializeShareGroupState => initialize_share_group_state(InitializeShareGroupStateRequest),
    ReadShareGroupState => read_share_group_state(ReadShareGroupStateRequest),
    WriteShareGroupState => write_share_group_state(WriteShareGroupStateRequest),
    DeleteShareGroupState => delete_share_group_state(DeleteShareGroupStateRequest),
    ReadShareGroupStateSummary => read_share_group_state_summary(ReadShareGroupStateSummaryRequest),
    DescribeShareGroupOffsets => describe_share_group_offsets(DescribeShareGroupOffsetsRequest),
    AlterShareGroupOffsets => alter_share_group_offsets(AlterShareGroupOffsetsRequest),
    DeleteShareGroupOffsets => delete_share_group_offsets(DeleteShareGroupOffsetsRequest),
}

impl Dispatcher {
    /// For all connections of a broker.
    pub fn new(context: Arc<BrokerContext>) -> Arc<Self> {
        let items_max = get_i32(&context.options.properties, ITEMS_MAX);
        Arc::new(Self { context, items_max: usize::try_from(items_max).unwrap_or(usize::MAX) })
    }

    /// A new dispatcher, in the form that listeners take.
    pub fn handler(context: Arc<BrokerContext>) -> Handler {
        let dispatcher = Self::new(context);
        Arc::new(move |client, frame| dispatcher.dispatch(client, frame))
    }

    /// Handles one request frame (without its length).
    pub fn dispatch(&self, client: &mut Client, frame: Bytes) -> Answer {
        let request_bytes = frame.len();
        let mut decoder = Decoder::new(frame).with_items_max(self.items_max);
        let header = match RequestHeader::decode(&mut decoder) {
            Ok(header) => header,
            Err(error) => return Answer::Close(format!("the request header is not valid: {error}")),
        };
        self.handle(client, header, decoder, request_bytes)
    }

    /// Handles a request that has come inside another one.
    pub(super) fn dispatch_body(&self, client: &mut Client, header: RequestHeader, body: Bytes) -> Answer {
        let request_bytes = body.len();
        self.handle(client, header, Decoder::new(body).with_items_max(self.items_max), request_bytes)
    }

    fn handle(
        &self,
        client: &mut Client,
        header: RequestHeader,
        mut decoder: Decoder,
        request_bytes: usize,
    ) -> Answer {
        let started = Instant::now();
        let Some(api_key) = ApiKey::from_code(header.api_key).filter(|key| SERVED.contains(key)) else {
            return super::between_brokers::handle(self, client, &header, &mut decoder)
                .unwrap_or_else(|| Answer::Close(format!("API key {} is not supported", header.api_key)));
        };
        let mut call = Call {
            api_key,
            version: header.api_version,
            correlation_id: header.correlation_id,
            // A Produce request that waits for followers must not keep its records in memory.
            client_id: header.client_id.map(|id| if api_key == ApiKey::Produce { id.detached() } else { id }),
            request_bytes,
            principal: Arc::clone(&client.principal),
            client_host: Arc::clone(&client.host),
            listener: Arc::clone(&client.listener),
            caller: Caller::default(),
        };
        if !api_key.versions().contains(&header.api_version) {
            if api_key == ApiKey::ApiVersions {
                return super::api_versions::unsupported(call);
            }
            return Answer::Close(format!("{api_key:?} version {} is not supported", header.api_version));
        }
        if !client.asks_for_others && is_for_others(&call) {
            client.asks_for_others = self.context.access(&call).has_cluster(Operation::ClusterAction);
        }
        let charge = RequestCharge::new(&self.context.quotas, client, &call);
        let caller = WriteCharge::caller(&self.context.quotas, &call);
        call.caller = caller.clone();
        let span = request_span(&call);
        let answer = span.in_scope(|| self.route(client, call, &mut decoder)).within(span);
        client.held_bytes = client.held_bytes.max(decoder.charged_bytes() / DECODED_PER_HELD_BYTE);
        let answer = WriteCharge::apply(&caller, api_key, header.api_version, answer);
        let answer = RequestCharge::apply(charge, client, started, answer);
        client.handled = Handled::new(api_key, started);
        answer
    }
}

/// Whether brokers send this request on behalf of their clients.
fn is_for_others(call: &Call) -> bool {
    match call.api_key {
        ApiKey::AddPartitionsToTxn => call.version >= super::add_partitions_to_txn::MANY_FROM,
        ApiKey::WriteTxnMarkers
        | ApiKey::InitializeShareGroupState
        | ApiKey::ReadShareGroupState
        | ApiKey::WriteShareGroupState
        | ApiKey::DeleteShareGroupState
        | ApiKey::ReadShareGroupStateSummary => true,
        _ => false,
    }
}

/// A request that waits counts with its bytes on the wire. But empty items take 40 times as much once they are decoded, so it counts at
/// least this part of that.
const DECODED_PER_HELD_BYTE: usize = 4;

/// The span of a request, for traces. If nobody collects spans, this only checks a flag.
fn request_span(call: &Call) -> tracing::Span {
    tracing::trace_span!(
        target: SPAN_TARGET,
        "request",
        otel.name = call.api_key.name(),
        otel.kind = "server",
        messaging.system = "kafka",
        version = call.version,
        correlation_id = call.correlation_id,
        client_id = call.client_name(),
        client.address = &*call.client_host,
        principal = %call.principal,
        listener = &*call.listener,
        errors = tracing::field::Empty,
        otel.status_code = tracing::field::Empty,
    )
}

/// Decodes a body. Like Kafka, it ignores additional bytes at the end, because librdkafka sends some with Metadata
/// 13.
fn decode<M: Message>(call: &Call, decoder: &mut Decoder) -> Result<M, String> {
    M::decode(decoder, call.version).map_err(|error| {
        let (api_key, version) = (call.api_key, call.version);
        match error {
            DecodeError::TooManyItems(_) => {
                format!("{api_key:?} version {version}: {error} ({ITEMS_MAX})")
            }
            error => format!("{api_key:?} version {version} cannot be decoded: {error}"),
        }
    })
}

#[cfg(test)]
mod tests {
    use ottla_api::network::is_change;

    use super::SERVED;

    /// A new API fails here until somebody has decided what a late request does.
    #[test]
    fn every_api_is_checked_or_harmless_when_late() {
        let reads =
            ["Describe", "List", "Fetch", "Read", "Get", "Find", "Metadata", "ApiVersions", "ForLeader"];
        let with_sequence_or_epoch =
            ["Produce", "Heartbeat", "JoinGroup", "SyncGroup", "LeaveGroup", "Acknowledge", "Topology"];
        let about_the_connection = ["Sasl", "Telemetry"];
        for api in SERVED.iter().filter(|api| !is_change(api.code())) {
            let mut harmless = reads.iter().chain(&with_sequence_or_epoch).chain(&about_the_connection);
            assert!(harmless.any(|word| api.name().contains(word)), "{api:?}");
        }
    }
}
