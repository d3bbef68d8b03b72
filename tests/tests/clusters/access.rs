//! Real `ottla server` processes with an authorizer: what unknown clients can do, and what ACLs allow.

use std::time::Duration;

use ottla_tests::{Cluster, Connection, Output, eventually, ottla};
use ottla_wire::error_code::ErrorCode;
use ottla_wire::messages::create_acls_request::Creation;
use ottla_wire::messages::fetch_request::{Partition, Topic};
use ottla_wire::messages::{
    CreateAclsRequest, DeleteTopicsRequest, FetchRequest, SaslAuthenticateRequest, SaslHandshakeRequest,
};

const AUTHORIZER: (&str, &str) =
    ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");

fn run(cluster: &Cluster, line: &str) -> Output {
    cluster.ottla(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

/// What a command that must work printed.
fn ok(cluster: &Cluster, line: &str) -> String {
    run(cluster, line).ok().unwrap().stdout
}

/// Callers of the admin plane are rule-bound like clients: without a rule nobody may do anything, or see it.
#[test]
fn without_a_rule_the_admin_plane_gives_nothing() {
    let cluster = Cluster::start(1, &[AUTHORIZER]).unwrap();
    for line in [
        "topic create t",
        "acl add --principal User:ANONYMOUS --cluster --operation all",
        "acl list",
        "user list",
        "quota list",
        "quota set producer_byte_rate=1 --user u",
        "quorum status",
        "config set --cluster log.retention.ms=1000",
        "config get --topic t",
    ] {
        let refused = run(&cluster, line);
        assert_eq!(refused.code, Some(1), "{line}");
        assert!(refused.stderr.contains("Authorization failed"), "{line}: {}", refused.stderr);
    }
    assert_eq!(ok(&cluster, "topic list --output json").matches("name").count(), 0);
}

/// Nodes have two kinds of ports, and it is easy to mix them up.
#[test]
fn a_command_says_which_port_it_needs() {
    let cluster = Cluster::start(1, &[]).unwrap();
    let (kafka, grpc) = (cluster.nodes[0].kafka(), cluster.nodes[0].grpc());
    let refused = ottla(&["--server", &kafka, "topic", "list"], b"").unwrap();
    assert!(refused.stderr.contains(&format!("{kafka} is a Kafka address")), "{}", refused.stderr);
    assert!(refused.code == Some(1) && refused.stderr.contains("--server HOST:PORT"), "{}", refused.stderr);
    let words = ["--bootstrap", &grpc, "--timeout", "3s", "consume", "t", "--count", "1"];
    let refused = ottla(&words, b"").unwrap();
    assert!(refused.stderr.contains(&format!("{grpc} is a gRPC address")), "{}", refused.stderr);
}

/// Rules, users and quotas are kept: what a node was told before it was killed holds afterwards.
#[test]
fn what_was_set_is_kept_through_a_kill() {
    let mut cluster = Cluster::start(1, &[AUTHORIZER, ("super.users", "User:ANONYMOUS")]).unwrap();
    ok(&cluster, "acl add --principal User:alice --topic orders --operation read,write");
    ok(&cluster, "acl add --principal User:bob --group shop- --prefixed --operation read --deny");
    cluster.ottla_with_input(&["user", "add", "alice"], b"secret\n").unwrap().ok().unwrap();
    ok(&cluster, "quota set producer_byte_rate=1000 --user alice --client-id");
    // What would never apply is refused, with what to write instead.
    for (line, hint) in [
        ("acl add --principal user:bob --topic orders --operation read --deny", "write User:bob"),
        (
            "acl add --principal User:bob --host localhost --topic orders --operation read --deny",
            "10.0.0.0/8",
        ),
        ("acl add --principal User:bob --topic orders* --operation read --deny", "--prefixed"),
        ("quota set producer_byte_rate=1000 --user User:alice", "use the name alice"),
    ] {
        let refused = run(&cluster, line);
        assert!(refused.code == Some(1) && refused.stderr.contains(hint), "{line}: {}", refused.stderr);
    }
    let all = |cluster: &Cluster| {
        ["acl list", "user list", "quota list"].map(|line| ok(cluster, &format!("{line} --output json")))
    };
    let before = all(&cluster);
    assert_eq!(before[0].matches("\"principal\"").count(), 3, "{}", before[0]);
    assert!(before[1].contains("SCRAM-SHA-512") && before[2].contains("producer_byte_rate"));
    cluster.nodes[0].kill().unwrap();
    cluster.nodes[0].start().unwrap();
    cluster.await_brokers(1).unwrap();
    assert_eq!(all(&cluster), before);

    let removed = ok(&cluster, "acl remove --topic orders --pattern match --yes");
    assert!(removed.contains("2 rules"), "{removed}");
    ok(&cluster, "user remove alice --yes");
    ok(&cluster, "quota unset producer_byte_rate --user alice --client-id");
    let after = all(&cluster);
    assert!(after[0].contains("User:bob") && !after[0].contains("User:alice"), "{}", after[0]);
    assert!(!after[1].contains("alice") && !after[2].contains("alice"));
}

/// A password file of the one node's own user, in properties of SASL on both listeners.
fn sasl_properties(kafka: &str) -> Vec<(String, String)> {
    let plain = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"node\" \
                 password=\"node-secret\" user_node=\"node-secret\" user_carol=\"carol-secret\";";
    [
        ("listener.security.protocol.map", format!("CONTROLLER:SASL_PLAINTEXT,PLAINTEXT:{kafka}").as_str()),
        ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512"),
        ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
        ("sasl.mechanism.controller.protocol", "PLAIN"),
        ("listener.name.controller.plain.sasl.jaas.config", plain),
        ("listener.name.plaintext.plain.sasl.jaas.config", plain),
        ("super.users", "User:node"),
        // Sessions end while the test runs: nodes and clients sign in again by themselves.
        ("connections.max.reauth.ms", "3000"),
        ("delegation.token.secret.key", "of-the-test"),
        AUTHORIZER,
    ]
    .iter()
    .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
    .collect()
}

/// Who signs in to gRPC is bound by the rules of that user, by every mechanism; who does not, or wrongly, gets nowhere. The same
/// words let produce and consume in.
#[test]
fn users_sign_in_to_the_admin_plane_and_to_brokers() {
    let all = sasl_properties("SASL_PLAINTEXT");
    let all: Vec<(&str, &str)> = all.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
    let mut cluster = Cluster::prepare(3, &all).unwrap();
    let directory = cluster.directory().to_owned();
    let secret = |name: &str, text: &str| {
        let path = directory.join(name);
        std::fs::write(&path, text).unwrap();
        path.display().to_string()
    };
    let (node, carol) = (secret("node", "node-secret\n"), secret("carol", "carol-secret\n"));
    let (alice, wrong) = (secret("alice", "alice-secret\n"), secret("wrong", "guess\n"));
    let as_node = format!("--sasl-mechanism PLAIN --sasl-user node --sasl-password-file {node}");
    let as_carol = format!("--sasl-mechanism PLAIN --sasl-user carol --sasl-password-file {carol}");
    let as_alice = format!("--sasl-user alice --sasl-password-file {alice}");
    for node in &mut cluster.nodes {
        node.start().unwrap();
    }
    ok(&cluster, &format!("{as_node} --timeout 60s cluster await --brokers 3"));
    ok(&cluster, &format!("{as_node} topic create orders --partitions 3 --replication-factor 3"));
    ok(&cluster, &format!("{as_node} user add alice --password-file {alice}"));

    // Nobody, a wrong password, a user who is not there: no connection. A user without rights: no right.
    for (line, why) in [
        ("topic list".to_owned(), "--sasl-user NAME"),
        (format!("--sasl-user alice --sasl-password-file {wrong} topic list"), "invalid credentials"),
        (format!("--sasl-user nobody --sasl-password-file {wrong} topic list"), "invalid credentials"),
        (
            format!("--sasl-mechanism PLAIN --sasl-user carol --sasl-password-file {wrong} topic list"),
            "Invalid username",
        ),
        (
            format!("--sasl-mechanism OAUTHBEARER --sasl-user a --sasl-password-file {wrong} topic list"),
            "token",
        ),
        (format!("{as_carol} topic create mine"), "Authorization failed"),
        (format!("{as_alice} acl list"), "Authorization failed"),
        (format!("{as_alice} partition elect orders"), "Authorization failed"),
        (format!("{as_alice} broker decommission 3"), "Authorization failed"),
        (format!("{as_alice} feature downgrade transaction.version 0"), "Authorization failed"),
        (format!("{as_alice} partition move orders:0 --to 1,2"), "Authorization failed"),
    ] {
        let refused = run(&cluster, &line);
        assert_ne!(refused.code, Some(0), "{line}: {}", refused.stdout);
        assert!(refused.stderr.contains(why), "{line}: {}", refused.stderr);
    }
    ok(&cluster, &format!("{as_node} acl add --principal User:alice --topic orders --operation read,write"));
    // Each node learns of the rule at its own pace, and clients do not try again after a refusal.
    for node in &cluster.nodes {
        let line = format!("--server {} {as_alice} topic describe orders", node.grpc());
        let words: Vec<&str> = line.split(' ').collect();
        eventually(Duration::from_secs(30), "every node knows the rule", || {
            ottla(&words, b"")?.ok().map(Some)
        })
        .unwrap();
    }
    for mechanism in ["SCRAM-SHA-256", "SCRAM-SHA-512"] {
        let line = format!("{as_alice} --sasl-mechanism {mechanism} topic describe orders");
        assert!(ok(&cluster, &line).contains("orders"));
    }

    // The same words for records.
    let produce = format!("{as_alice} produce orders");
    let words: Vec<&str> = produce.split(' ').collect();
    cluster.ottla_with_input(&words, b"one\ntwo\n").unwrap().ok().unwrap();
    let read = ok(&cluster, &format!("{as_alice} consume orders --from beginning --count 2"));
    assert!(read.contains("one") && read.contains("two"), "{read}");
    let refused = run(&cluster, &format!("{as_carol} consume orders --from beginning --count 1"));
    assert_ne!(refused.code, Some(0));
    let kafka = cluster.bootstrap();
    let direct = format!("--bootstrap {kafka} {as_alice} --sasl-mechanism SCRAM-SHA-256");
    assert!(ok(&cluster, &format!("{direct} consume orders --from beginning --count 2")).contains("two"));

    // Kafka's file of client properties says the same.
    let properties = secret(
        "client.properties",
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=SCRAM-SHA-512\nsasl.jaas.config=org.apache.kafka.common.security.\
         scram.ScramLoginModule required username=\"alice\" password=\"alice-secret\";\n",
    );
    assert!(ok(&cluster, &format!("--command-config {properties} topic describe orders")).contains("orders"));

    // A delegation token is a user's rights under another name.
    let token =
        run(&cluster, &format!("{as_alice} token create --output json")).ok().unwrap().json().unwrap();
    let hmac = secret("hmac", token["tokens"][0]["hmac"].as_str().unwrap());
    let id = token["tokens"][0]["id"].as_str().unwrap();
    let by_token = format!("--sasl-user {id} --sasl-password-file {hmac} --sasl-delegation-token");
    assert!(ok(&cluster, &format!("{by_token} topic describe orders")).contains("orders"));
    assert!(run(&cluster, &format!("{by_token} acl list")).stderr.contains("Authorization failed"));

    // A node that comes back signs in to the others again.
    cluster.nodes[2].kill().unwrap();
    cluster.nodes[2].start().unwrap();
    ok(&cluster, &format!("{as_node} --timeout 60s cluster await --brokers 3 --healthy"));
}

/// A Fetch can wait for weeks, and ACLs can change meanwhile.
#[test]
fn a_waiting_consumer_gets_no_records_after_it_has_lost_its_permission() {
    let all = sasl_properties("SASL_PLAINTEXT");
    let all = all.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let all: Vec<_> = all.filter(|(name, _)| *name != "connections.max.reauth.ms").collect();
    let mut cluster = Cluster::prepare(1, &all).unwrap();
    let password = cluster.directory().join("node");
    std::fs::write(&password, "node-secret\n").unwrap();
    let as_node =
        format!("--sasl-mechanism PLAIN --sasl-user node --sasl-password-file {}", password.display());
    cluster.nodes[0].start().unwrap();
    ok(&cluster, &format!("{as_node} --timeout 60s cluster await --brokers 1"));
    ok(&cluster, &format!("{as_node} topic create orders --partitions 1 --replication-factor 1"));
    let rule = "--principal User:carol --topic orders --operation read";
    ok(&cluster, &format!("{as_node} acl add {rule}"));

    let mut carol = Connection::open(&cluster.bootstrap(), Duration::from_secs(30)).unwrap();
    let shaken = carol.call(1, &SaslHandshakeRequest { mechanism: "PLAIN".into() }).unwrap();
    let login = SaslAuthenticateRequest { auth_bytes: b"\0carol\0carol-secret".as_slice().into() };
    assert_eq!((shaken.error_code, carol.call(2, &login).unwrap().error_code), (0, 0));
    let partition = Partition { partition_max_bytes: 1 << 20, ..Default::default() };
    let fetch = FetchRequest {
        replica_id: -1,
        max_wait_ms: i32::MAX,
        min_bytes: 1,
        max_bytes: 1 << 20,
        session_epoch: -1,
        topics: vec![Topic { topic: "orders".into(), partitions: vec![partition], ..Default::default() }],
        ..Default::default()
    };
    carol.send(12, &fetch).unwrap();
    // Until it waits.
    std::thread::sleep(Duration::from_millis(500));
    ok(&cluster, &format!("{as_node} acl remove {rule} --yes"));
    let produce = format!("{as_node} produce orders");
    cluster.ottla_with_input(&produce.split(' ').collect::<Vec<_>>(), b"secret\n").unwrap().ok().unwrap();
    let answer = carol.receive::<FetchRequest>(12).unwrap();
    let partition = &answer.responses[0].partitions[0];
    assert_eq!(ErrorCode::from_code(partition.error_code), ErrorCode::TopicAuthorizationFailed, "{answer:?}");
}

/// MirrorMaker sets the same ACLs every minute: the audit log would be full of them.
#[test]
fn the_audit_log_has_only_what_changed() {
    let cluster = Cluster::start(1, &[AUTHORIZER, ("super.users", "User:ANONYMOUS")]).unwrap();
    ok(&cluster, "topic create orders --partitions 1 --replication-factor 1");
    let lines = |cluster: &Cluster| cluster.logs().matches("ottla::audit").count();
    let mut expected = lines(&cluster);
    for change in [
        "acl add --principal User:ann --topic orders --operation read",
        "quota set producer_byte_rate=7000000 --client-id test",
        "config set --cluster log.retention.ms=1234567",
        "config set --topic orders retention.ms=7777777",
    ] {
        expected += 1;
        for _ in 0..2 {
            ok(&cluster, change);
            assert_eq!(lines(&cluster), expected, "{change}: {}", cluster.logs());
        }
    }
    let creation = Creation {
        resource_type: 2,
        resource_name: "orders".into(),
        resource_pattern_type: 3,
        principal: "User:bob".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
    };
    let request = CreateAclsRequest { creations: vec![creation] };
    for _ in 0..2 {
        let mut client = Connection::open(&cluster.bootstrap(), Duration::from_secs(30)).unwrap();
        assert_eq!(client.call(3, &request).unwrap().results[0].error_code, 0);
    }
    assert_eq!(lines(&cluster), expected + 1, "{}", cluster.logs());
}

#[test]
fn the_audit_log_names_deleted_topics_on_every_port_and_none_that_failed() {
    let cluster = Cluster::start(1, &[]).unwrap();
    for topic in ["first", "second"] {
        cluster.create_topic(topic, 1, 1, &[]).unwrap();
    }
    ok(&cluster, "topic delete first --yes");
    let topic_names = vec!["second".into(), "missing".into()];
    let request = DeleteTopicsRequest { topic_names, timeout_ms: 30_000, ..Default::default() };
    Connection::open(&cluster.bootstrap(), Duration::from_secs(30)).unwrap().call(4, &request).unwrap();
    let logs = cluster.logs();
    let is_deletion = |line: &&str| line.contains("ottla::audit") && line.contains("topic deleted");
    let lines: Vec<&str> = logs.lines().filter(is_deletion).collect();
    assert!(lines.len() == 2 && lines[0].contains("first") && lines[1].contains("second"), "{logs}");
}
