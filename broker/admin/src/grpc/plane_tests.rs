//! The admin plane with and without TLS: certificates and the cluster secret identify callers, and nodes get access.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use ottla_api::quotas::{QuotaWindows, Quotas};
use ottla_link::control_runtime::ControlRuntime;
use ottla_link::{ControllerClient, ImageHandle};
use ottla_metadata::acl::{Acl, AclOperation, AclResourceType, PatternType, Permission};
use ottla_metadata::image::{LogIndex, MetadataImage};
use ottla_proto::admin::admin_client::AdminClient;
use ottla_proto::admin::admin_server::Admin;
use ottla_proto::admin::change_quorum_request::Change;
use ottla_proto::admin::{
    AclFilter, AlterConfigsRequest, ChangeQuorumRequest, ConfigScope, DeleteAclsRequest, DeleteTopicsRequest,
    DescribeClusterRequest, DescribeQuorumRequest, DescribeTopicsRequest, ElectLeadersRequest,
    ListAclsRequest, ListUsersRequest, UpdateFeatureRequest,
};
use ottla_proto::metadata::metadata_record::Record;
use ottla_proto::metadata::{ConfigRecord, MetadataRecord, ResourceType, TopicRecord};
use ottla_security::properties::Properties;
use ottla_security::{
    ClientSecurity, ClusterSecret, Doors, GrpcCaller, GrpcSecurity, NodeLogin, Principal, SecurityProtocol,
};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;
use tonic::codegen::Service;
use tonic::service::{Interceptor, Routes};
use tonic::transport::{Channel, Endpoint, Server};
use tonic::{Code, Request, Status};
use uuid::Uuid;

use super::{AdminService, limit_clients, node_gate};

struct Authority(CertifiedIssuer<'static, KeyPair>);

impl Authority {
    fn new() -> Self {
        let mut params = CertificateParams::new([]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// The properties of who trusts this authority and shows a certificate of it; `None`: shows none.
    fn properties(&self, name: Option<&str>) -> Properties {
        let mut all = Properties::new();
        let mut set = |key: &str, value: String| drop(all.insert(key.to_owned(), value));
        set("ssl.truststore.certificates", self.0.pem());
        set("ssl.client.auth", "required".to_owned());
        set("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned());
        set("super.users", "User:CN=node".to_owned());
        if let Some(name) = name {
            let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
            params.distinguished_name = rcgen::DistinguishedName::new();
            params.distinguished_name.push(DnType::CommonName, name);
            let key = KeyPair::generate().unwrap();
            set("ssl.keystore.certificate.chain", params.signed_by(&key, &self.0).unwrap().pem());
            set("ssl.keystore.key", key.serialize_pem());
        }
        all
    }
}

fn image() -> ImageHandle {
    let image = ImageHandle::default();
    let first = MetadataImage::default().apply(LogIndex(0), &[]).unwrap().0;
    image.publish(Arc::new(first));
    image
}

const SECRET: &str = "a-secret-of-32-characters-or-more";

fn by_secret(text: &str, is_required: bool) -> NodeLogin {
    NodeLogin::of_cluster(ClusterSecret::parse(text).unwrap(), is_required)
}

fn alone() -> NodeLogin {
    NodeLogin::of_node(Vec::new()).unwrap()
}

fn open(protocol: SecurityProtocol, properties: &Arc<Properties>, nodes: NodeLogin) -> GrpcSecurity {
    GrpcSecurity::open("CONTROLLER", protocol, properties, (ImageHandle::default(), 1), nodes).unwrap()
}

/// Of a node whose only Kafka listener speaks this.
fn admin(properties: &Arc<Properties>, grpc: SecurityProtocol, kafka: SecurityProtocol) -> AdminService {
    admin_with(image(), properties, grpc, kafka)
}

fn admin_with(
    image: ImageHandle,
    properties: &Arc<Properties>,
    grpc: SecurityProtocol,
    kafka: SecurityProtocol,
) -> AdminService {
    let controller = ControllerClient::new(vec!["127.0.0.1:1".to_owned()]);
    let own = (image.clone(), 1);
    let doors = Doors::new(&[("CLIENTS".to_owned(), kafka)], ("CONTROLLER", grpc), properties, own);
    let quotas = Quotas::new(QuotaWindows::default());
    AdminService::new(1, image, controller, Arc::new(OnceLock::new()), Arc::clone(properties), doors, quotas)
}

/// An admin plane; gives its address.
async fn serve(protocol: SecurityProtocol, properties: Properties, nodes: NodeLogin) -> SocketAddr {
    let properties = Arc::new(properties);
    let security = open(protocol, &properties, nodes);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let service = admin(&properties, protocol, SecurityProtocol::SaslSsl).into_server();
    let incoming = security.incoming(listener, CancellationToken::new());
    tokio::spawn(Server::builder().add_service(service).serve_with_incoming(incoming));
    address
}

/// What a caller is answered who asks for the users.
async fn ask(
    address: SocketAddr,
    protocol: SecurityProtocol,
    properties: Properties,
    nodes: NodeLogin,
) -> Result<(), Code> {
    let security = open(protocol, &Arc::new(properties), nodes);
    let channel: Channel = security
        .dial(&ControlRuntime::new(tokio::runtime::Handle::current()))
        .channel(&Endpoint::from_shared(format!("http://{address}")).unwrap());
    ask_once(channel).await
}

async fn ask_once(channel: Channel) -> Result<(), Code> {
    let asked = AdminClient::new(channel).list_users(ListUsersRequest::default()).await;
    asked.map(drop).map_err(|status| status.code())
}

/// No controller runs here, so only the node itself can answer.
#[tokio::test]
async fn a_node_that_forbids_topic_deletion_deletes_no_topic() {
    const SSL: SecurityProtocol = SecurityProtocol::Ssl;
    let mut properties = Authority::new().properties(Some("node"));
    properties.insert("delete.topic.enable".to_owned(), "false".to_owned());
    let address = serve(SSL, properties.clone(), alone()).await;
    let security = open(SSL, &Arc::new(properties), alone());
    let channel: Channel = security
        .dial(&ControlRuntime::new(tokio::runtime::Handle::current()))
        .channel(&Endpoint::from_shared(format!("http://{address}")).unwrap());
    let request = DeleteTopicsRequest { names: vec!["orders".to_owned()] };
    let reply = AdminClient::new(channel).delete_topics(request).await.unwrap().into_inner();
    assert_eq!((&*reply.topics[0].name, &*reply.topics[0].error), ("orders", "TOPIC_DELETION_DISABLED"));
}

#[tokio::test]
async fn a_certificate_says_who_calls() {
    const SSL: SecurityProtocol = SecurityProtocol::Ssl;
    let authority = Authority::new();
    let address = serve(SSL, authority.properties(Some("node")), alone()).await;
    assert_eq!(ask(address, SSL, authority.properties(Some("node")), alone()).await, Ok(()));
    let carol = authority.properties(Some("carol"));
    assert_eq!(ask(address, SSL, carol, alone()).await, Err(Code::PermissionDenied));
    let foreign = Authority::new().properties(Some("node"));
    assert_eq!(ask(address, SSL, foreign, alone()).await, Err(Code::Unavailable));
    let plain = Endpoint::from_shared(format!("http://{address}")).unwrap().connect_lazy();
    assert!(AdminClient::new(plain).list_users(ListUsersRequest::default()).await.is_err());
}

/// On a listener that asks for nothing the secret tells nodes from everybody else.
#[tokio::test]
async fn a_secret_makes_a_caller_a_node() {
    const PLAIN: SecurityProtocol = SecurityProtocol::Plaintext;
    let rules = || {
        let mut properties = Authority::new().properties(None);
        properties.remove("ssl.client.auth");
        properties
    };
    let address = serve(PLAIN, rules(), by_secret(SECRET, true)).await;
    assert_eq!(ask(address, PLAIN, rules(), by_secret(SECRET, true)).await, Ok(()));
    assert_eq!(ask(address, PLAIN, rules(), alone()).await, Err(Code::PermissionDenied));
    let other = by_secret("another-secret-of-32-characters-or-more", true);
    assert_eq!(ask(address, PLAIN, rules(), other).await, Err(Code::Unavailable));
    // While the secret is given to one node after another, those that have it still reach those that have not.
    let new = by_secret(SECRET, false);
    let old = serve(PLAIN, rules(), alone()).await;
    assert_eq!(ask(old, PLAIN, rules(), new).await, Err(Code::PermissionDenied), "as nobody in particular");
    // What is no HTTP/2 is not served: a browser that was sent here gets no answer.
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nHost: evil.example\r\n\r\n").await.unwrap();
    let mut answer = Vec::new();
    drop(stream.read_to_end(&mut answer).await);
    assert!(answer.is_empty());
}

/// No identity is made up for a request that has none, whether there are rules or not.
#[tokio::test]
async fn a_request_of_nobody_is_refused() {
    const PLAIN: SecurityProtocol = SecurityProtocol::Plaintext;
    for properties in [Properties::new(), Authority::new().properties(None)] {
        let admin = admin(&Arc::new(properties), PLAIN, PLAIN);
        let outcomes = [
            admin.list_users(Request::new(ListUsersRequest::default())).await.map(drop),
            admin.describe_cluster(Request::new(Default::default())).await.map(drop),
            admin.create_topics(Request::new(Default::default())).await.map(drop),
            admin.create_token(Request::new(Default::default())).await.map(drop),
            admin.recover_tier(Request::new(Default::default())).await.map(drop),
            admin.check_tier(Request::new(Default::default())).await.map(drop),
        ];
        for outcome in outcomes {
            assert_eq!(outcome.unwrap_err().code(), Code::Unauthenticated);
        }
    }
}

/// What a request forgets to say never makes it change more than anybody means.
#[tokio::test]
async fn a_forgotten_field_does_not_mean_everything() {
    fn by_node<T>(message: T) -> Request<T> {
        let address = SocketAddr::from(([127, 0, 0, 1], 9));
        let mut request = Request::new(message);
        let caller = GrpcCaller {
            address,
            principal: Principal::user("CN=node"),
            is_node: false,
            unread: Arc::default(),
        };
        request.extensions_mut().insert(caller);
        request
    }
    const PLAIN: SecurityProtocol = SecurityProtocol::Plaintext;
    let admin = admin(&Arc::new(Authority::new().properties(None)), PLAIN, PLAIN);
    let pattern = Some(AclFilter { pattern: Some("match".to_owned()), ..Default::default() });
    let unclean = ElectLeadersRequest { unclean: true, ..Default::default() };
    let removal = ChangeQuorumRequest { change: Change::RemoveVoter.into(), ..Default::default() };
    let feature = UpdateFeatureRequest { name: "f".to_owned(), downgrade: true, ..Default::default() };
    let configs = AlterConfigsRequest { scope: ConfigScope::Broker.into(), ..Default::default() };
    let outcomes = [
        admin.delete_acls(by_node(DeleteAclsRequest::default())).await.map(drop),
        admin.delete_acls(by_node(DeleteAclsRequest { filter: pattern })).await.map(drop),
        admin.elect_leaders(by_node(unclean)).await.map(drop),
        admin.change_quorum(by_node(removal)).await.map(drop),
        admin.update_feature(by_node(feature)).await.map(drop),
        admin.alter_configs(by_node(configs)).await.map(drop),
        admin.unregister_broker(by_node(Default::default())).await.map(drop),
    ];
    for (number, outcome) in outcomes.into_iter().enumerate() {
        assert_eq!(outcome.unwrap_err().code(), Code::InvalidArgument, "{number}");
    }
}

/// As in the Kafka protocol.
#[tokio::test]
async fn the_settings_of_a_topic_take_a_right_of_their_own() {
    const PLAIN: SecurityProtocol = SecurityProtocol::Plaintext;
    let acl = |operation| Acl {
        resource_type: AclResourceType::Topic,
        resource_name: "t".to_owned(),
        pattern_type: PatternType::Literal,
        principal: "User:alice".to_owned(),
        host: "*".to_owned(),
        operation,
        permission: Permission::Allow,
    };
    let setting = ConfigRecord {
        resource_type: ResourceType::Topic.into(),
        resource_name: "t".to_owned(),
        name: "retention.ms".to_owned(),
        value: Some("5".to_owned()),
    };
    let image = image();
    let admin = admin_with(image.clone(), &Arc::new(Authority::new().properties(None)), PLAIN, PLAIN);
    let settings = async |index: i64, records: Vec<Record>| {
        let records: Vec<_> =
            records.into_iter().map(|record| MetadataRecord { record: Some(record) }).collect();
        image.publish(Arc::new(image.current().apply(LogIndex(index), &records).unwrap().0));
        let mut request = Request::new(DescribeTopicsRequest { names: vec!["t".to_owned()] });
        request.extensions_mut().insert(GrpcCaller {
            address: SocketAddr::from(([127, 0, 0, 1], 9)),
            principal: Principal::user("alice"),
            is_node: false,
            unread: Arc::default(),
        });
        admin.describe_topics(request).await.unwrap().into_inner().topics[0].configs.len()
    };
    let topic = TopicRecord { topic_id: vec![1; 16].into(), name: "t".to_owned() };
    let describe = Record::Acl(acl(AclOperation::Describe).to_record(Uuid::from_u128(1)));
    assert_eq!(settings(1, vec![Record::Topic(topic), Record::Config(setting), describe]).await, 0);
    let see_settings = Record::Acl(acl(AclOperation::DescribeConfigs).to_record(Uuid::from_u128(2)));
    assert_eq!(settings(2, vec![see_settings]).await, 1);
}

/// What a caller is answered who asks for the ACLs of a topic with a name of this length; `None`: no error.
async fn ask_for_acls(properties: &Arc<Properties>, caller: GrpcCaller, name_bytes: usize) -> Option<Code> {
    const PLAIN: SecurityProtocol = SecurityProtocol::Plaintext;
    let admin = admin(properties, PLAIN, PLAIN);
    let mut routes = limit_clients(admin.routes(), &admin, &by_secret(SECRET, true));
    let filter = AclFilter { resource_name: Some("x".repeat(name_bytes)), ..Default::default() };
    let message = prost::Message::encode_to_vec(&ListAclsRequest { filter: Some(filter) });
    // No compression, the length, the message.
    let mut body = vec![0];
    body.extend(u32::try_from(message.len()).unwrap().to_be_bytes());
    body.extend(message);
    let request = axum::http::Request::post("/ottla.admin.v1.Admin/ListAcls");
    let request = request.header("content-type", "application/grpc");
    let mut request = request.body(axum::body::Body::from(body)).unwrap();
    request.extensions_mut().insert(caller);
    let response = Service::call(&mut routes, request).await.unwrap();
    Status::from_header_map(response.headers()).map(|status| status.code())
}

#[tokio::test]
async fn only_strangers_are_kept_from_large_requests() {
    const LARGE: usize = 100_000;
    let rules = Arc::new(Authority::new().properties(None));
    let address = SocketAddr::from(([127, 0, 0, 1], 9));
    let caller = |name| GrpcCaller {
        address,
        principal: Principal::user(name),
        is_node: false,
        unread: Arc::default(),
    };
    let too_large = Some(Code::ResourceExhausted);
    assert_eq!(ask_for_acls(&rules, caller("ANONYMOUS"), 10).await, Some(Code::PermissionDenied));
    assert_eq!(ask_for_acls(&rules, caller("ANONYMOUS"), LARGE).await, too_large);
    assert_eq!(ask_for_acls(&rules, caller("CN=carol"), LARGE).await, Some(Code::PermissionDenied));
    let node = GrpcCaller { is_node: true, ..caller("ANONYMOUS") };
    assert_ne!(ask_for_acls(&rules, node, LARGE).await, too_large);
    // Where nothing is protected, nobody is a stranger.
    let open = Arc::new(Properties::new());
    assert_eq!(ask_for_acls(&open, caller("ANONYMOUS"), LARGE).await, Some(Code::FailedPrecondition));
}

#[tokio::test]
async fn the_cluster_is_counted_once_for_each_index() {
    const PLAIN: SecurityProtocol = SecurityProtocol::Plaintext;
    let image = image();
    let admin = admin_with(image.clone(), &Arc::new(Properties::new()), PLAIN, PLAIN);
    let topics = async || {
        let mut request = Request::new(DescribeClusterRequest::default());
        request.extensions_mut().insert(GrpcCaller {
            address: SocketAddr::from(([127, 0, 0, 1], 9)),
            principal: Principal::anonymous(),
            is_node: false,
            unread: Arc::default(),
        });
        admin.describe_cluster(request).await.unwrap().into_inner().topics
    };
    assert_eq!(topics().await, 0);
    // A number that nobody would count.
    admin.overview.set_topics(-7).await;
    assert_eq!(topics().await, -7);
    image.publish(Arc::new(image.current().apply(LogIndex(1), &[]).unwrap().0));
    assert_eq!(topics().await, 0);
}

#[tokio::test]
async fn only_strangers_are_kept_from_reflection() {
    const PLAIN: SecurityProtocol = SecurityProtocol::Plaintext;
    let ask = async |properties: Properties, name: &str| {
        let admin = admin(&Arc::new(properties), PLAIN, PLAIN);
        let reflection = axum::Router::new().fallback(async || "what there is");
        let mut routes = limit_clients(Routes::from(reflection), &admin, &by_secret(SECRET, true));
        let request = axum::http::Request::post("/grpc.reflection.v1.ServerReflection/ServerReflectionInfo");
        let mut request = request.body(axum::body::Body::empty()).unwrap();
        request.extensions_mut().insert(GrpcCaller {
            address: SocketAddr::from(([127, 0, 0, 1], 9)),
            principal: Principal::user(name),
            is_node: false,
            unread: Arc::default(),
        });
        let response = Service::call(&mut routes, request).await.unwrap();
        Status::from_header_map(response.headers()).map(|status| status.code())
    };
    let rules = || Authority::new().properties(None);
    assert_eq!(ask(rules(), "ANONYMOUS").await, Some(Code::PermissionDenied));
    assert_eq!(ask(rules(), "CN=carol").await, None);
    assert_eq!(ask(Properties::new(), "ANONYMOUS").await, None, "where nothing is protected");
}

/// `ssl.client.auth` can be set while the node runs. Then it has to hold on this port too, for those who are already there and after a
/// restart.
#[tokio::test]
async fn certificates_that_are_required_later_are_required_of_everybody() {
    const SSL: SecurityProtocol = SecurityProtocol::Ssl;
    let authority = Authority::new();
    let properties = |name| {
        let mut properties = authority.properties(name);
        for name in ["ssl.client.auth", "authorizer.class.name", "super.users"] {
            properties.remove(name);
        }
        properties
    };
    let (image, node) = (ImageHandle::default(), Arc::new(properties(Some("node"))));
    let security = GrpcSecurity::open("CONTROLLER", SSL, &node, (image.clone(), 1), alone()).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let admin = admin_with(image.clone(), &node, SSL, SSL);
    let incoming = security.incoming(listener, CancellationToken::new());
    let router = Server::builder().add_service(admin.clone().into_server());
    tokio::spawn(router.serve_with_incoming(incoming));
    tokio::spawn(security.clone().keep_fresh(CancellationToken::new()));

    // A client without a certificate connects before the node has metadata.
    let stranger = ClientSecurity::open(SSL, &Arc::new(properties(None)), None).unwrap();
    let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap();
    let dial = || stranger.channel(&endpoint);
    let mut early = AdminClient::new(dial());
    let quorum = early.describe_quorum(DescribeQuorumRequest::default()).await.unwrap_err();
    assert_eq!(quorum.code(), Code::Unavailable, "it is let in: {quorum:?}");
    let change = tokio::spawn(async move { early.delete_topics(DeleteTopicsRequest::default()).await });
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(!change.is_finished(), "nobody knows yet whether it may do that");

    let required = ConfigRecord {
        resource_type: ResourceType::Broker.into(),
        name: "ssl.client.auth".to_owned(),
        value: Some("required".to_owned()),
        ..Default::default()
    };
    let records = [MetadataRecord { record: Some(Record::Config(required)) }];
    image.publish(Arc::new(MetadataImage::default().apply(LogIndex(0), &records).unwrap().0));
    let change = change.await.unwrap().unwrap_err();
    assert!(matches!(change.code(), Code::Unauthenticated | Code::Unavailable | Code::Unknown), "{change:?}");
    let request = || {
        let mut request = Request::new(ListUsersRequest::default());
        request.extensions_mut().insert(GrpcCaller {
            address,
            principal: Principal::anonymous(),
            is_node: false,
            unread: Arc::default(),
        });
        request
    };
    assert_eq!(admin.list_users(request()).await.unwrap_err().code(), Code::Unauthenticated);
    // The listener follows a moment later.
    let until = Instant::now() + Duration::from_secs(20);
    while ask_once(dial()).await == Err(Code::Unauthenticated) {
        assert!(Instant::now() < until, "the listener does not ask for certificates");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(ask_once(dial()).await.is_err());
    assert_eq!(ask(address, SSL, properties(Some("carol")), alone()).await, Ok(()));
}

#[test]
fn the_gate_lets_in_who_may_act_for_the_cluster() {
    let rules = Arc::new(Authority::new().properties(None));
    let address = SocketAddr::from(([127, 0, 0, 1], 9));
    let caller = |name| GrpcCaller {
        address,
        principal: Principal::user(name),
        is_node: false,
        unread: Arc::default(),
    };
    let call_on = |grpc, properties: &Arc<Properties>, nodes: &NodeLogin, caller: Option<GrpcCaller>| {
        let mut request = Request::new(());
        if let Some(caller) = caller {
            request.extensions_mut().insert(caller);
        }
        let admin = admin(properties, grpc, SecurityProtocol::SaslSsl);
        let mut gate = node_gate(&admin, nodes);
        gate.call(request).map(drop).map_err(|status: Status| status.code())
    };
    let call = |properties: &Arc<Properties>, nodes: &NodeLogin, caller| {
        call_on(SecurityProtocol::Plaintext, properties, nodes, caller)
    };
    let refused = Err(Code::PermissionDenied);
    let node = || Some(GrpcCaller { is_node: true, ..caller("x") });
    let anonymous = || Some(caller("ANONYMOUS"));
    for nodes in [alone(), by_secret(SECRET, true)] {
        // Where the secret is required, the right ClusterAction does not make a user a node.
        let by_right = if nodes.is_required() { refused } else { Ok(()) };
        assert_eq!(call(&rules, &nodes, Some(caller("CN=node"))), by_right);
        assert_eq!(call(&rules, &nodes, Some(caller("CN=carol"))), refused);
        assert_eq!(call(&rules, &nodes, anonymous()), refused);
        assert_eq!(call(&rules, &nodes, None), refused);
        assert_eq!(call(&rules, &nodes, node()), Ok(()));
    }
    // As long as nodes get the secret one by one, those without it are let in as they were.
    assert_eq!(call(&rules, &by_secret(SECRET, false), anonymous()), Ok(()));
    assert_eq!(call(&rules, &by_secret(SECRET, false), Some(caller("CN=carol"))), refused);
    // Where everybody has to sign in, a user may have the name ANONYMOUS, and is no node by it.
    let signed_in = call_on(SecurityProtocol::SaslSsl, &rules, &by_secret(SECRET, false), anonymous());
    assert_eq!(signed_in, refused);
    // Without an authorizer, everybody who can connect to the listener passes, unless there is a secret.
    let plain = Arc::new(Properties::new());
    assert_eq!(call(&plain, &alone(), anonymous()), Ok(()));
    assert_eq!(call(&plain, &alone(), None), refused);
    assert_eq!(call(&plain, &by_secret(SECRET, true), anonymous()), refused);
    assert_eq!(call(&plain, &by_secret(SECRET, true), node()), Ok(()));
}
