//! Every kind of error in a property file, and files that must be accepted.

use super::*;

const GOOD: &str = "process.roles=broker,controller
node.id=1
controller.quorum.voters=1@127.0.0.1:9093
listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093
controller.listener.names=CONTROLLER
log.dirs=/tmp/a,/tmp/b
";

fn load(text: &str, flags: &[(&str, &str)]) -> (Option<NodeConfig>, Findings) {
    let flags: Vec<_> = flags.iter().map(|(a, b)| ((*a).to_owned(), (*b).to_owned())).collect();
    NodeConfig::load(text, [], &flags)
}

/// The problems of the good file with some settings changed.
fn problems(flags: &[(&str, &str)]) -> Vec<String> {
    let (config, findings) = load(GOOD, flags);
    assert_eq!(config.is_none(), !findings.problems.is_empty());
    findings.problems.iter().map(ToString::to_string).collect()
}

#[track_caller]
fn assert_problem(flags: &[(&str, &str)], expected: &str) {
    let problems = problems(flags);
    assert!(problems.iter().any(|problem| problem.contains(expected)), "{expected}: {problems:?}");
}

#[test]
fn a_good_file_is_read() {
    let (config, findings) = load(GOOD, &[]);
    assert_eq!(findings, Findings::default());
    let config = config.unwrap();
    assert_eq!((config.node_id, config.roles), (1, Roles { broker: true, controller: true }));
    assert_eq!(config.listeners.len(), 1);
    assert_eq!(config.advertised, config.listeners);
    assert_eq!(config.inter_broker_listener, "PLAINTEXT");
    assert_eq!(config.grpc.unwrap().endpoint.to_string(), "127.0.0.1:9093");
    assert_eq!(config.voters, [(1, Address::parse("127.0.0.1:9093").unwrap())]);
    assert_eq!(config.log_dirs, [PathBuf::from("/tmp/a"), PathBuf::from("/tmp/b")]);
    assert_eq!(config.metadata_dir, PathBuf::from("/tmp/a/__cluster_metadata"));
    assert_eq!(config.http.unwrap().to_string(), "127.0.0.1:9644", "like the other listeners");
    assert_eq!(config.log_format, LogFormat::Text);
}

#[test]
fn the_file_that_kafka_comes_with_is_taken() {
    let text = "process.roles=broker,controller
node.id=1
controller.quorum.bootstrap.servers=localhost:9093
listeners=PLAINTEXT://:9092,CONTROLLER://:9093
inter.broker.listener.name=PLAINTEXT
advertised.listeners=PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,SASL_PLAINTEXT:SASL_PLAINTEXT,SASL_SSL:SASL_SSL
num.network.threads=3
socket.send.buffer.bytes=102400
log.dirs=/tmp/kraft-combined-logs
num.recovery.threads.per.data.dir=1
offsets.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
transaction.state.log.min.isr=1
log.retention.hours=168
log.segment.bytes=1073741824
";
    let (config, findings) = load(text, &[]);
    assert_eq!(findings, Findings::default());
    let config = config.unwrap();
    assert_eq!(config.voters, [(1, Address::parse("localhost:9093").unwrap())]);
    assert_eq!(config.advertised[0].address.to_string(), "localhost:9092");
    assert_eq!(config.grpc.unwrap().endpoint.to_string(), "localhost:9093");
}

#[test]
fn later_sources_win() {
    let environment =
        [("OTTLA_LOG_SEGMENT_BYTES".to_owned(), "2000000".to_owned()), ("HOME".into(), "/x".into())];
    let set = [("num.partitions".to_owned(), "7".to_owned())];
    let text = format!("{GOOD}log.segment.bytes=3000000\nnum.partitions=3\n");
    let (config, findings) = NodeConfig::load(&text, environment, &set);
    assert_eq!(findings, Findings::default());
    let properties = config.unwrap().properties;
    assert_eq!((&*properties["log.segment.bytes"], &*properties["num.partitions"]), ("2000000", "7"));
}

#[test]
fn a_broker_only_needs_to_know_where_controllers_are() {
    let text = "process.roles=broker\nnode.id=5\nlisteners=PLAINTEXT://h:9092\ncontroller.listener.names=CONTROLLER\n\
                controller.quorum.bootstrap.servers=a:9093,b:9093\nlog.dirs=/tmp/a\n";
    let (config, findings) = load(text, &[]);
    assert_eq!(findings, Findings::default());
    let config = config.unwrap();
    assert_eq!((config.controllers.len(), config.voters.len(), config.grpc), (2, 0, None));
    let (config, _) = load(text, &[("listeners", "PLAINTEXT://h:9092,CONTROLLER://h:9093")]);
    assert!(config.unwrap().grpc.is_some());
}

#[test]
fn all_problems_are_told_at_once_in_the_order_of_the_file() {
    let text =
        "process.roles=brocker\nlog.segment.bytes=10\nlistners=PLAINTEXT://:9092\nnode.id=-3\nlog.dirs=\n";
    let (config, findings) = load(text, &[]);
    assert!(config.is_none());
    let shown: Vec<String> = findings.problems.iter().map(ToString::to_string).collect();
    for (at, expected) in [
        "line 1: process.roles: Invalid value brocker",
        "line 2: log.segment.bytes",
        "line 3: listners: unknown property; did you mean listeners?",
        "line 4: node.id: Invalid value -3",
        "line 5: log.dirs: is empty: specify at least one directory",
    ]
    .iter()
    .enumerate()
    {
        assert!(shown[at].starts_with(expected), "{at}: {shown:#?}");
    }
}

#[test]
fn an_empty_file_lacks_what_a_node_needs() {
    let (config, findings) = load("", &[]);
    assert!(config.is_none());
    let names: Vec<&str> = findings.problems.iter().map(|problem| problem.name.as_str()).collect();
    assert_eq!(names, ["process.roles", "node.id", "controller.listener.names", "controller.quorum.voters"]);
}

#[test]
fn roles_and_ids_are_checked() {
    assert_problem(&[("process.roles", "zookeeper")], "one of: broker, controller");
    assert_problem(&[("node.id", "-1")], "at least 0");
    assert_problem(&[("node.id", "one")], "node.id");
    assert_eq!(problems(&[("node.id", "one")]).len(), 1);
    assert_problem(&[("broker.id", "2")], "remove broker.id");
}

#[test]
fn voters_are_checked() {
    assert_problem(&[("node.id", "7")], "this controller is not in the list: add 7@");
    assert_problem(&[("controller.quorum.voters", "127.0.0.1:9093")], "must have the format ID@HOST:PORT");
    assert_problem(&[("controller.quorum.voters", "1@127.0.0.1")], "must have the format HOST:PORT");
    assert_problem(&[("process.roles", "broker")], "process.roles does not make it a controller");
}

/// KIP-853: a controller that knows where others are, and not who votes, finds that out and follows them.
#[test]
fn a_controller_may_find_the_quorum_by_bootstrap_servers() {
    let without = GOOD.replace("controller.quorum.voters=1@127.0.0.1:9093\n", "");
    let of = |servers: &str| {
        let (config, findings) = load(&without, &[("controller.quorum.bootstrap.servers", servers)]);
        assert_eq!(findings, Findings::default());
        let config = config.unwrap();
        (config.voters.len(), config.bootstrap_servers.len(), config.controllers.len())
    };
    assert_eq!(of("a:1,b:2"), (0, 2, 2));
    assert_eq!(of("localhost:9093"), (1, 0, 1), "a node that names itself alone is a cluster of its own");
    assert_eq!(of("other:9093"), (0, 1, 1), "the same port of another host is another node");
    let both = [("controller.quorum.bootstrap.servers", "127.0.0.1:9093,b:2"), ("node.id", "4")];
    let (config, findings) = load(GOOD, &both);
    assert_eq!(findings, Findings::default());
    assert_eq!(config.unwrap().controllers.len(), 2);
}

#[test]
fn listeners_are_checked() {
    assert_problem(&[("listeners", "PLAINTEXT:9092")], "not NAME://HOST:PORT");
    assert_problem(&[("listeners", "PLAINTEXT://h:99999,CONTROLLER://h:1")], "is not a port");
    assert_problem(&[("listeners", "PLAINTEXT://:9092,CONTROLLER://:9092")], "the same port 9092");
    assert_problem(&[("listeners", "PLAINTEXT://h:9092")], "a controller needs the CONTROLLER listener");
    assert_problem(&[("listeners", "CONTROLLER://h:9093")], "a broker needs a Kafka listener");
    assert_problem(&[("process.roles", "controller")], "a controller-only node cannot have a Kafka listener");
    assert_problem(
        &[("listeners", "EXTERNAL://h:9092,CONTROLLER://h:9093")],
        "does not include the EXTERNAL listener",
    );
    assert_problem(
        &[("listeners", "PLAINTEXT://0.0.0.0:9092,CONTROLLER://h:9093")],
        "clients cannot connect to",
    );
    assert_problem(&[("advertised.listeners", "PLAINTEXT://0.0.0.0:9092")], "clients cannot connect to");
    assert_problem(&[("advertised.listeners", "OTHER://h:9092")], "OTHER is not one of the listeners");
    assert_problem(
        &[("controller.listener.names", "")],
        "is missing: specify the controllers' gRPC listener",
    );
    // Any port may be free twice.
    let free = ("listeners", "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0");
    assert_eq!(problems(&[free]), Vec::<String>::new());
}

#[test]
fn every_listener_has_a_protocol() {
    let map = |map| [("listener.security.protocol.map", map)];
    let [sasl] = map("PLAINTEXT:SASL_SSL,CONTROLLER:PLAINTEXT,OTHER:SSL");
    let (config, _) = load(GOOD, &[sasl, ("sasl.enabled.mechanisms", "SCRAM-SHA-256")]);
    assert_eq!(config.unwrap().protocol("PLAINTEXT"), SecurityProtocol::SaslSsl);
    let (config, _) = load(
        GOOD,
        &[("listeners", "SSL://h:9092,CONTROLLER://h:9093"), ("inter.broker.listener.name", "SSL")],
    );
    assert_eq!(config.unwrap().protocol("SSL"), SecurityProtocol::Ssl);
    let (config, _) = load(GOOD, &map("PLAINTEXT:SSL,CONTROLLER:SSL"));
    let config = config.unwrap();
    assert_eq!(config.protocol(&config.controller_listener), SecurityProtocol::Ssl);
    let (config, _) = load(GOOD, &map("PLAINTEXT:SSL,CONTROLLER:SASL_SSL"));
    let config = config.unwrap();
    assert_eq!(config.protocol(&config.controller_listener), SecurityProtocol::SaslSsl);
    assert_problem(&map("PLAINTEXT:TLS"), "must have the format NAME:PROTOCOL");
    assert_problem(&map("PLAINTEXT:PLAINTEXT"), "does not include the CONTROLLER listener");
}

/// What the node itself would refuse when it sets its listeners up.
#[test]
fn security_that_a_start_would_refuse_is_a_problem() {
    let rules = "ssl.principal.mapping.rules";
    let protected = ("listener.security.protocol.map", "PLAINTEXT:SSL,CONTROLLER:PLAINTEXT");
    for good in [r"RULE:^CN=((?!admin)[^,]++),.*$/$1/L,DEFAULT", r"RULE:\QCN=\E(.*)/$1/", "DEFAULT"] {
        assert_eq!(problems(&[protected, (rules, good)]), Vec::<String>::new(), "{good}");
    }
    for bad in ["RULE:CN=(.*/$1/", "RULE:CN=.*/$1/", "nonsense"] {
        assert_problem(&[protected, (rules, bad)], "ssl.principal.mapping.rules");
    }
    let own = "listener.name.plaintext.ssl.principal.mapping.rules";
    assert_problem(&[protected, (own, "nonsense")], own);
    assert_problem(&[protected, ("ssl.enabled.protocols", "TLSv1.1")], "is not supported");
    let sasl = ("listener.security.protocol.map", "PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT");
    assert_problem(&[sasl], "contains no supported mechanism");
}

#[test]
fn the_listener_between_brokers_is_checked() {
    assert_problem(&[("inter.broker.listener.name", "CONTROLLER")], "is the controllers' listener");
    assert_problem(
        &[("inter.broker.listener.name", "INTERNAL")],
        "not one of the advertised listeners (PLAINTEXT)",
    );
    let both = [("inter.broker.listener.name", "PLAINTEXT"), ("security.inter.broker.protocol", "PLAINTEXT")];
    assert_problem(&both, "only one of");
    let named = [
        ("listeners", "INTERNAL://h:9092,CONTROLLER://h:9093"),
        ("listener.security.protocol.map", "INTERNAL:PLAINTEXT,CONTROLLER:PLAINTEXT"),
        ("inter.broker.listener.name", "internal"),
    ];
    assert_eq!(problems(&named), Vec::<String>::new());
}

#[test]
fn a_listener_on_every_address_is_told_by_the_name_of_the_machine() {
    let (config, _) = load(GOOD, &[("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093")]);
    let config = config.unwrap();
    assert!(!config.advertised[0].address.is_wildcard());
    assert_eq!(config.advertised[0].address.port, 9092);
}

#[test]
fn directories_and_the_http_port_are_checked() {
    assert_problem(&[("log.dirs", "/tmp/a,/tmp/a")], "/tmp/a appears twice");
    assert_problem(&[("ottla.http.listener", "nowhere")], "must have the format HOST:PORT");
    assert_problem(&[("ottla.http.listener", "ftp://h:1")], "neither http nor https");
    let (config, _) = load(GOOD, &[("ottla.http.listener", "https://:9644")]);
    assert!(config.unwrap().http.unwrap().is_tls);
    let (config, _) = load(GOOD, &[("ottla.http.listener", ""), ("metadata.log.dir", "/tmp/m")]);
    let config = config.unwrap();
    assert_eq!((config.http, config.metadata_dir), (None, PathBuf::from("/tmp/m/__cluster_metadata")));
}

#[test]
fn what_is_not_there_yet_is_not_taken_for_done() {
    let authorizer = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    assert_eq!(problems(&[("authorizer.class.name", authorizer)]), Vec::<String>::new());
    assert_problem(&[("authorizer.class.name", "com.example.Mine")], "StandardAuthorizer");
    assert_problem(&[("remote.log.storage.system.enable", "true")], "set ottla.tier.url=");
    assert_eq!(problems(&[("remote.log.storage.system.enable", "false")]), Vec::<String>::new());
}

#[test]
fn with_rules_nodes_must_be_able_to_know_one_another() {
    let rules = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    let three = ("controller.quorum.voters", "1@127.0.0.1:9093,2@h:9093,3@h:9094");
    let map = |controller| format!("CONTROLLER:{controller},PLAINTEXT:PLAINTEXT");
    // A node by itself knows itself, and without rules nobody is asked.
    assert_eq!(problems(&[rules]), Vec::<String>::new());
    assert_eq!(problems(&[three]), Vec::<String>::new());
    assert_problem(&[rules, three], "CONTROLLER uses PLAINTEXT");
    let ssl = map("SSL");
    assert_problem(&[rules, three, ("listener.security.protocol.map", &ssl)], "CONTROLLER uses SSL");
    let sasl = map("SASL_PLAINTEXT");
    for enough in [
        ("ottla.cluster.secret.file", "/etc/ottla/cluster-secret"),
        ("ottla.cluster.secret", "a-secret-of-32-characters-or-more"),
        ("listener.security.protocol.map", sasl.as_str()),
        ("super.users", "User:ANONYMOUS"),
    ] {
        assert_eq!(problems(&[rules, three, enough]), Vec::<String>::new(), "{enough:?}");
    }
    assert_problem(&[("ottla.cluster.secret", "short")], "32 characters");
}

/// A setting that nobody reads is told: its author believes a door shut.
#[test]
fn settings_of_listeners_that_are_not_there_or_speak_something_else_are_told() {
    assert_problem(&[("listener.name.ouath.ssl.keystore.type", "PEM")], "listener OUATH does not exist");
    let warned = |name: &str| {
        let (config, findings) = load(GOOD, &[(name, "PEM")]);
        assert!(config.is_some(), "{findings:?}");
        findings.warnings.iter().any(|warning| warning.message.contains("uses PLAINTEXT"))
    };
    assert!(warned("listener.name.plaintext.ssl.keystore.type"));
    assert!(warned("listener.name.http.ssl.keystore.type"));
    // The file may be that of other nodes too.
    assert!(!warned("listener.name.sasl_ssl.ssl.keystore.type"));
    let (_, findings) = load(GOOD, &[("ssl.key.password", "x")]);
    assert!(findings.warnings[0].message.contains("command line"), "{findings:?}");
}

/// If a protection in the property file does not take effect, the node warns about it.
#[test]
fn settings_that_protect_nothing_are_told() {
    let rules = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
    let warnings = |set: &[(&str, &str)]| {
        let (config, findings) = load(GOOD, set);
        assert!(config.is_some(), "{findings:?}");
        findings.warnings.iter().map(ToString::to_string).collect::<Vec<_>>()
    };
    assert_eq!(warnings(&[rules, ("super.users", "User:a; User:CN=b,O=c;")]), Vec::<String>::new());
    for (users, expected) in [
        ("User:a;user:b", "write User:b"),
        ("User:a,User:b", "semicolons"),
        ("User:*", "matches nobody"),
        ("User: a", "write User:a"),
    ] {
        let warnings = warnings(&[rules, ("super.users", users)]);
        assert!(warnings.len() == 1 && warnings[0].contains(expected), "{users}: {warnings:?}");
    }
    assert_problem(&[rules, ("super.users", "User:a;admin")], "'admin' is not a principal: write User:admin");
    for unused in [("super.users", "User:a"), ("allow.everyone.if.no.acl.found", "false")] {
        assert!(warnings(&[unused])[0].contains("everyone may do everything"), "{unused:?}");
    }
    let map = ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_SSL");
    let (_, findings) = load(GOOD, &[map, ("ssl.client.auth", "required")]);
    let is_told = |name: &str| findings.warnings.iter().any(|warning| warning.message.contains(name));
    assert!(is_told("listener.name.plaintext.ssl.client.auth=required"), "{findings:?}");
}
