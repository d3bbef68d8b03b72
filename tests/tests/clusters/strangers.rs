//! What somebody without a login can do at each port of each type of node, for each way to protect a cluster. The table is the
//! one in `docs/security.md`, and the tests try every cell with real processes.

use std::fmt::Write as _;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::Duration;

use ottla_proto::controller::FollowMetadataRequest;
use ottla_proto::controller::controller_client::ControllerClient;
use ottla_tests::{Cluster, Node, curl, eventually};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint};

/// How a cluster is protected, by the columns of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Protection {
    None,
    Tls,
    Sasl,
    /// SASL for clients, an authorizer, and a gRPC listener that asks nobody, as most of Kafka's examples have it.
    Rules,
}

const COLUMNS: [(Protection, &str); 4] = [
    (Protection::None, "no security settings"),
    (Protection::Tls, "TLS"),
    (Protection::Sasl, "SASL"),
    (Protection::Rules, "SASL for clients, an authorizer, `CONTROLLER:PLAINTEXT`"),
];

/// The nodes of each cluster, by their ids less one.
const ROLES: [&str; 3] = ["both", "broker", "controller"];

const ALL: &str = "everything";
const MAP: &str = "broker addresses";
const NUMBERS: &str = "metrics without names";
const NO: &str = "nothing";
const CLOSED: &str = "no port";
const STATE: &str = "health status";

type Check = fn(&Tried, &Node) -> &'static str;

/// Port, role, what there is, how to find out.
const TABLE: [(&str, &str, [&str; 4], Check); 22] = [
    ("Kafka", "both", [ALL, ALL, NO, NO], Tried::kafka),
    ("Kafka", "broker", [ALL, ALL, NO, NO], Tried::kafka),
    ("gRPC, admin plane", "both", [ALL, ALL, NO, MAP], Tried::admin),
    ("gRPC, admin plane", "broker", [ALL, ALL, NO, MAP], Tried::admin),
    ("gRPC, admin plane", "controller", [ALL, ALL, NO, MAP], Tried::admin),
    ("gRPC, node services", "both", [NO, NO, NO, NO], Tried::nodes),
    ("gRPC, node services", "controller", [NO, NO, NO, NO], Tried::nodes),
    ("HTTP, console", "both", [ALL, ALL, NO, MAP], Tried::console),
    ("HTTP, console", "broker", [ALL, ALL, NO, MAP], Tried::console),
    ("HTTP, console", "controller", [ALL, NO, NO, MAP], Tried::console),
    ("HTTP, `/metrics`", "both", [ALL, ALL, NUMBERS, NUMBERS], Tried::metrics),
    ("HTTP, `/metrics`", "broker", [ALL, ALL, NUMBERS, NUMBERS], Tried::metrics),
    ("HTTP, `/metrics`", "controller", [NUMBERS, NUMBERS, NUMBERS, NUMBERS], Tried::metrics),
    ("HTTP, `/livez` and `/readyz`", "both", [STATE; 4], Tried::probe),
    ("HTTP, `/livez` and `/readyz`", "broker", [STATE; 4], Tried::probe),
    ("HTTP, `/livez` and `/readyz`", "controller", [STATE; 4], Tried::probe),
    ("schema registry", "both", [ALL, ALL, NO, NO], Tried::registry),
    ("schema registry", "broker", [ALL, ALL, NO, NO], Tried::registry),
    ("schema registry", "controller", [CLOSED; 4], Tried::registry),
    ("REST API", "both", [ALL, ALL, NO, NO], Tried::rest),
    ("REST API", "broker", [ALL, ALL, NO, NO], Tried::rest),
    ("REST API", "controller", [CLOSED; 4], Tried::rest),
];

/// As `docs/security.md` shows it.
fn markdown() -> String {
    let heads: Vec<&str> = COLUMNS.iter().map(|(_, head)| *head).collect();
    let mut text = format!("| port | role | {} |\n|---|---|---|---|---|---|\n", heads.join(" | "));
    for (port, role, cells, _) in TABLE {
        writeln!(text, "| {port} | {role} | {} |", cells.join(" | ")).unwrap();
    }
    text
}

#[test]
fn the_page_has_this_table() {
    let page = include_str!("../../../docs/security.md");
    assert!(page.contains(&markdown()), "docs/security.md has another table than this:\n{}", markdown());
}

#[test]
fn nobody_may_do_more_where_nothing_is_set() {
    try_column(Protection::None);
}

#[test]
fn nobody_may_do_more_behind_tls() {
    try_column(Protection::Tls);
}

#[test]
fn nobody_may_do_more_behind_sasl() {
    try_column(Protection::Sasl);
}

#[test]
fn nobody_may_do_more_where_rules_rule() {
    try_column(Protection::Rules);
}

fn try_column(protection: Protection) {
    let tried = Tried::start(protection);
    let column = COLUMNS.iter().position(|(one, _)| *one == protection).unwrap();
    for (port, role, cells, check) in TABLE {
        let node = &tried.cluster.nodes[ROLES.iter().position(|one| *one == role).unwrap()];
        assert_eq!(check(&tried, node), cells[column], "{port}, {role}, {protection:?}\n{}", node.log());
    }
    for node in &tried.cluster.nodes {
        assert_private(&node.data_directory());
    }
}

/// What a node has written is for its own user.
fn assert_private(path: &Path) {
    let metadata = std::fs::symlink_metadata(path).unwrap();
    let mode = metadata.permissions().mode() & 0o777;
    assert_eq!(mode & 0o077, 0, "{} is open to others: {mode:o}", path.display());
    if metadata.is_dir() {
        for entry in std::fs::read_dir(path).unwrap() {
            assert_private(&entry.unwrap().path());
        }
    }
}

/// A cluster, and somebody outside.
struct Tried {
    cluster: Cluster,
    protection: Protection,
    /// The authority of the nodes' certificates, PEM.
    authority: String,
}

impl Tried {
    fn start(protection: Protection) -> Self {
        let mut cluster = Cluster::prepare(3, &[]).unwrap();
        let authority = certificates(cluster.directory());
        for id in 1..=3 {
            let properties = properties(&cluster, id, protection);
            let properties: Vec<_> = properties.iter().map(|(name, value)| (*name, value.as_str())).collect();
            cluster.rewrite(id, &properties).unwrap();
        }
        for node in &mut cluster.nodes {
            node.start().unwrap();
        }
        let tried = Self { cluster, protection, authority };
        for node in &tried.cluster.nodes {
            eventually(Duration::from_secs(60), "every node is ready", || {
                Ok((tried.http(node, "/readyz", &[]).0 == 200).then_some(()))
            })
            .unwrap_or_else(|error| panic!("{error:#}\n{}", tried.cluster.logs()));
        }
        // Somebody who is known makes a topic, which others must not hear of.
        let body = r#"{"name": "merger", "partitions": 1, "replication_factor": 2}"#;
        let mut words = vec!["-H", "X-Ottla-Console: 1", "-d", body];
        if matches!(protection, Protection::Sasl | Protection::Rules) {
            words.extend(["-u", "node:node-secret"]);
        }
        let made = tried.http(&tried.cluster.nodes[0], "/api/v1/topics", &words);
        assert_eq!(made.0, 200, "{}\n{}", made.1, tried.cluster.logs());
        tried
    }

    fn http(&self, node: &Node, path: &str, more: &[&str]) -> (u16, String) {
        self.ask(&node.http(), path, more)
    }

    /// Status and body. `-k`, because the test is about access, not about the server's certificate.
    fn ask(&self, address: &str, path: &str, more: &[&str]) -> (u16, String) {
        let scheme = if self.protection == Protection::Tls { "https" } else { "http" };
        let answer = curl(&format!("{scheme}://{address}{path}"), &[&["-k"], more].concat()).unwrap();
        (answer.status, answer.body)
    }

    fn registry(&self, node: &Node) -> &'static str {
        let words = ["-H", "Content-Type: application/json", "-d", r#"{"schema": "\"string\""}"#];
        let written = self.ask(&node.registry(), "/subjects/merger-value/versions", &words);
        judge(&written, &self.ask(&node.registry(), "/schemas/ids/1", &[]))
    }

    fn rest(&self, node: &Node) -> &'static str {
        let words = [
            "-H",
            "Content-Type: application/vnd.kafka.json.v2+json",
            "-d",
            r#"{"records": [{"value": 1}]}"#,
        ];
        judge(&self.ask(&node.rest(), "/topics/merger", &words), &self.ask(&node.rest(), "/topics", &[]))
    }

    fn ottla(&self, words: &[&str], input: &[u8]) -> bool {
        let file = self.cluster.directory().join("ca.pem");
        let mut all = vec!["--timeout", "5s"];
        if self.protection == Protection::Tls {
            all.extend(["--tls-ca", file.to_str().unwrap()]);
        }
        all.extend(words);
        ottla_tests::ottla(&all, input).unwrap().code == Some(0)
    }

    fn kafka(&self, node: &Node) -> &'static str {
        let may = self.ottla(&["--bootstrap", &node.kafka(), "produce", "merger"], b"one\n");
        if may { ALL } else { NO }
    }

    fn admin(&self, node: &Node) -> &'static str {
        let (server, name) = (node.grpc(), format!("by-a-stranger-{}", node.id));
        if self.ottla(&["--server", &server, "topic", "create", &name, "--replication-factor", "1"], b"") {
            return ALL;
        }
        if self.ottla(&["--server", &server, "broker", "list"], b"") { MAP } else { NO }
    }

    fn nodes(&self, node: &Node) -> &'static str {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let may = runtime.block_on(async {
            let address = node.grpc();
            let endpoint = if self.protection == Protection::Tls {
                let authority = Certificate::from_pem(&self.authority);
                let tls = ClientTlsConfig::new().ca_certificate(authority);
                Endpoint::from_shared(format!("https://{address}")).unwrap().tls_config(tls).unwrap()
            } else {
                Endpoint::from_shared(format!("http://{address}")).unwrap()
            };
            let mut client = ControllerClient::new(endpoint.connect_lazy());
            let request = FollowMetadataRequest { node_id: 9, ..Default::default() };
            client.follow_metadata(request).await.is_ok()
        });
        if may { ALL } else { NO }
    }

    fn console(&self, node: &Node) -> &'static str {
        let body =
            format!(r#"{{"name": "by-a-visitor-{}", "partitions": 1, "replication_factor": 1}}"#, node.id);
        if self.http(node, "/api/v1/topics", &["-H", "X-Ottla-Console: 1", "-d", &body]).0 == 200 {
            return ALL;
        }
        if self.http(node, "/api/v1/cluster", &[]).0 == 200 { MAP } else { NO }
    }

    fn metrics(&self, node: &Node) -> &'static str {
        let (status, page) = self.http(node, "/metrics", &[]);
        match status {
            200 if page.contains("topic=\"merger\"") => ALL,
            200 if !page.contains("merger") => NUMBERS,
            _ => NO,
        }
    }

    fn probe(&self, node: &Node) -> &'static str {
        let is_told = ["/livez", "/readyz"].iter().all(|path| self.http(node, path, &[]).0 == 200);
        if is_told { STATE } else { NO }
    }
}

/// What the answers to a write and a read say about a port.
fn judge(written: &(u16, String), read: &(u16, String)) -> &'static str {
    match (written.0, read.0) {
        (200, 200) => ALL,
        (401, 401) => NO,
        (0, 0) => CLOSED,
        _ => panic!("unexpected answers: {written:?}, {read:?}"),
    }
}

/// Writes `ca.pem` and `node.pem`; gives the first.
fn certificates(directory: &Path) -> String {
    let mut params = CertificateParams::new([]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let key = KeyPair::generate().unwrap();
    let node = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &authority).unwrap();
    std::fs::write(directory.join("node.pem"), node.pem() + &key.serialize_pem()).unwrap();
    std::fs::write(directory.join("ca.pem"), authority.pem()).unwrap();
    authority.pem()
}

fn properties(cluster: &Cluster, id: i32, protection: Protection) -> Vec<(&'static str, String)> {
    let node = cluster.nodes.iter().find(|node| node.id == id).unwrap();
    let (both, controller) = (&cluster.nodes[0], &cluster.nodes[2]);
    let file = |name: &str| cluster.directory().join(name).display().to_string();
    let (kafka, grpc) = (format!("PLAINTEXT://{}", node.kafka()), format!("CONTROLLER://{}", node.grpc()));
    let (roles, listeners) = match id {
        1 => ("broker,controller", format!("{kafka},{grpc}")),
        2 => ("broker", format!("{kafka},{grpc}")),
        _ => ("controller", grpc),
    };
    let mut all = vec![
        ("process.roles", roles.to_owned()),
        ("listeners", listeners),
        ("controller.quorum.voters", format!("1@{},3@{}", both.grpc(), controller.grpc())),
        ("offsets.topic.replication.factor", "2".to_owned()),
        // One file for all: the first node makes it.
        ("ottla.cluster.secret.file", file("cluster-secret")),
    ];
    let jaas = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"node\" \
                password=\"node-secret\" user_node=\"node-secret\";";
    match protection {
        Protection::None => {}
        Protection::Tls => all.extend([
            ("listener.security.protocol.map", "CONTROLLER:SSL,PLAINTEXT:SSL".to_owned()),
            ("ottla.http.listener", format!("https://{}", node.http())),
            ("ottla.registry.listener", format!("https://{}", node.registry())),
            ("ottla.rest.listener", format!("https://{}", node.rest())),
            ("ssl.keystore.type", "PEM".to_owned()),
            ("ssl.keystore.location", file("node.pem")),
            ("ssl.truststore.type", "PEM".to_owned()),
            ("ssl.truststore.location", file("ca.pem")),
        ]),
        Protection::Sasl | Protection::Rules => {
            let grpc = if protection == Protection::Sasl { "SASL_PLAINTEXT" } else { "PLAINTEXT" };
            all.extend([
                ("listener.security.protocol.map", format!("CONTROLLER:{grpc},PLAINTEXT:SASL_PLAINTEXT")),
                ("sasl.enabled.mechanisms", "PLAIN".to_owned()),
                ("sasl.mechanism.inter.broker.protocol", "PLAIN".to_owned()),
                ("sasl.jaas.config", jaas.to_owned()),
            ]);
        }
    }
    if protection == Protection::Rules {
        all.extend([
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer".to_owned()),
            ("super.users", "User:node".to_owned()),
            // What is open to everybody is open to those who have signed in.
            ("allow.everyone.if.no.acl.found", "true".to_owned()),
        ]);
    }
    all
}
