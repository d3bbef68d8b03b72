//! Who gets into the schema registry and the REST API, and with which rights. `tls.rs` tests certificates, and `strangers.rs` what
//! callers without a login can do.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ottla_tests::{Cluster, HttpAnswer, curl, eventually};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair};
use serde_json::json;

const PATIENCE: Duration = Duration::from_secs(30);
const JSON: &str = "Content-Type: application/json";
const SCHEMA: &str = r#"{"schema": "\"string\""}"#;
const LEVEL: &str = r#"{"compatibility": "NONE"}"#;

/// One node with every mechanism and an authorizer.
struct Secured {
    cluster: Cluster,
    /// Signs the tokens that the node accepts.
    authority: EcdsaKeyPair,
}

impl Secured {
    fn start(more: &[(&str, &str)]) -> Self {
        let mut cluster = Cluster::prepare(1, &[]).unwrap();
        let authority = new_key();
        let (x, y) = authority.public_key().as_ref()[1..].split_at(32);
        let [x, y] = [x, y].map(|number| URL_SAFE_NO_PAD.encode(number));
        let key = json!({"kty": "EC", "crv": "P-256", "kid": "k", "x": x, "y": y});
        let keys = cluster.directory().join("keys.json");
        std::fs::write(&keys, json!({ "keys": [key] }).to_string()).unwrap();
        let keys = format!("file://{}", keys.display());
        let jaas = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"node\" \
                    password=\"secret\" user_node=\"secret\" user_alice=\"secret\";";
        let properties = [
            ("listener.security.protocol.map", "CONTROLLER:PLAINTEXT,PLAINTEXT:SASL_PLAINTEXT"),
            ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,OAUTHBEARER"),
            ("sasl.mechanism.inter.broker.protocol", "PLAIN"),
            ("listener.name.plaintext.plain.sasl.jaas.config", jaas),
            ("sasl.oauthbearer.jwks.endpoint.url", &keys),
            ("sasl.oauthbearer.expected.audience", "ottla"),
            ("sasl.oauthbearer.clock.skew.seconds", "0"),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            // For the test's commands. Even this does not open the two ports to callers without a login.
            ("super.users", "User:node;User:ANONYMOUS"),
        ];
        cluster.rewrite(1, &[&properties, more].concat()).unwrap();
        cluster.nodes[0].start().unwrap();
        cluster.await_brokers(1).unwrap();
        Self { cluster, authority }
    }

    /// Sends a request such as `GET /subjects` to the registry.
    fn ask(&self, login: &str, request: &str, body: &str) -> HttpAnswer {
        let (method, path) = request.split_once(' ').unwrap();
        let url = format!("http://{}{path}", self.cluster.nodes[0].registry());
        curl(&url, &["-X", method, "-H", login, "-H", JSON, "-d", body]).unwrap()
    }

    /// For changes that take a moment to reach the broker.
    fn await_status(&self, login: &str, request: &str, body: &str, status: u16) {
        eventually(PATIENCE, request, || Ok((self.ask(login, request, body).status == status).then_some(())))
            .unwrap();
    }

    fn allow_alice(&self, operation: &str, resource: &[&str]) {
        let words = ["acl", "add", "--principal", "User:alice", "--operation", operation];
        self.cluster.ottla(&[&words, resource].concat()).unwrap().ok().unwrap();
    }
}

fn new_key() -> EcdsaKeyPair {
    let random = SystemRandom::new();
    let document = EcdsaKeyPair::generate_pkcs8(&ES256, &random).unwrap();
    EcdsaKeyPair::from_pkcs8(&ES256, document.as_ref(), &random).unwrap()
}

fn basic(login: &str) -> String {
    format!("Authorization: Basic {}", STANDARD.encode(login))
}

fn bearer(key: &EcdsaKeyPair, user: &str, audience: &str, lifetime_s: i64) -> String {
    let now_s = i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs()).unwrap();
    let claims = json!({"sub": user, "aud": audience, "iat": now_s - 60, "exp": now_s + lifetime_s});
    let signed = [json!({"alg": "ES256", "kid": "k"}), claims]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    format!(
        "Authorization: Bearer {signed}.{}",
        URL_SAFE_NO_PAD.encode(key.sign(&SystemRandom::new(), signed.as_bytes()).unwrap())
    )
}

#[test]
fn passwords_and_tokens_of_kafka_clients_work_on_all_ports() {
    let secured = Secured::start(&[]);
    let (cluster, key) = (&secured.cluster, &secured.authority);
    let node = &cluster.nodes[0];
    cluster.ottla_with_input(&["user", "add", "bob"], b"builder\n").unwrap().ok().unwrap();
    secured.await_status(&basic("bob:builder"), "GET /subjects", "", 200);
    let urls = [format!("http://{}/subjects", node.registry()), format!("http://{}/topics", node.rest())];
    let right = [
        ("alice", basic("alice:secret")),
        ("bob", basic("bob:builder")),
        ("carol", bearer(key, "carol", "ottla", 600)),
    ];
    for (user, login) in &right {
        for url in &urls {
            let answer = curl(url, &["-H", login, "-H", "Host: any.example"]).unwrap();
            assert_eq!(answer.status, 200, "{user} at {url}: {answer:?}");
        }
        let session = curl(&format!("http://{}/api/v1/session", node.http()), &["-H", login]).unwrap();
        assert_eq!(session.json().unwrap()["principal"], format!("User:{user}"));
    }
    for login in [
        "X-No-Login: 1".to_owned(),
        "Authorization: Negotiate x".to_owned(),
        "Authorization: Bearer x".to_owned(),
        basic("alice:guessed"),
        basic("nobody:secret"),
        bearer(key, "node", "another service", 600),
        bearer(key, "node", "ottla", -1),
        bearer(&new_key(), "node", "ottla", 600),
    ] {
        for url in urls.iter().chain([&format!("http://{}/no/such/path", node.rest())]) {
            let answer = curl(url, &["-H", &login]).unwrap();
            assert_eq!(
                (answer.status, &answer.json().unwrap()["error_code"]),
                (401, &json!(40101)),
                "{login}"
            );
            assert!(
                answer.head.contains("www-authenticate: Basic")
                    && answer.head.contains("www-authenticate: Bearer")
            );
        }
    }
    cluster.ottla(&["user", "remove", "bob", "--yes"]).unwrap().ok().unwrap();
    secured.await_status(&basic("bob:builder"), "GET /subjects", "", 401);
    let log = node.log();
    assert!(
        log.contains("HTTP login failed") && log.contains("wrong audience") && !log.contains("guessed"),
        "{log}"
    );
}

#[test]
fn the_acls_of_a_topic_apply_to_its_subjects() {
    let secured = Secured::start(&[]);
    let (node, alice) = (basic("node:secret"), bearer(&secured.authority, "alice", "ottla", 600));
    for subject in ["orders-value", "wages-value", "common"] {
        secured.await_status(&node, &format!("POST /subjects/{subject}/versions"), SCHEMA, 200);
    }
    let listed = || secured.ask(&alice, "GET /subjects", "").json().unwrap();
    assert_eq!(listed(), json!([]));
    assert_eq!(
        secured.ask(&alice, "GET /schemas/ids/1", "").status,
        200,
        "every user can read a schema by its ID"
    );
    assert_eq!(secured.ask(&alice, "GET /schemas/ids/1/subjects", "").json().unwrap(), json!([]));
    let (orders, schemas): (&[&str], &[&str]) = (&["--topic", "orders"], &["--topic", "_schemas"]);
    for (request, body, operation, resource) in [
        ("GET /subjects/orders-value/versions/1", "", "describe", orders),
        ("POST /subjects/orders-key/versions", SCHEMA, "write", orders),
        ("PUT /config/orders-value", LEVEL, "alter-configs", orders),
        ("GET /subjects/common/versions", "", "describe", schemas),
        ("DELETE /subjects/common", "", "write", schemas),
        ("PUT /config", LEVEL, "alter-configs", &["--cluster"]),
    ] {
        let refused = secured.ask(&alice, request, body);
        assert_eq!(refused.status, 403, "{request}: {refused:?}");
        secured.allow_alice(operation, resource);
        secured.await_status(&alice, request, body, 200);
    }
    assert_eq!(listed(), json!(["orders-key", "orders-value"]));
    assert_eq!(secured.ask(&alice, "DELETE /subjects/wages-value", "").status, 403);
}

#[test]
fn a_stream_of_records_ends_with_its_login() {
    let secured =
        Secured::start(&[("listener.name.plaintext.scram-sha-256.connections.max.reauth.ms", "4000")]);
    secured.cluster.ottla(&["topic", "create", "orders"]).unwrap().ok().unwrap();
    let rest = secured.cluster.nodes[0].rest();
    let clusters =
        curl(&format!("http://{rest}/v3/clusters"), &["-u", "node:secret"]).unwrap().json().unwrap();
    let id = clusters["data"][0]["cluster_id"].as_str().unwrap();
    let record = r#"{"value": {"type": "STRING", "data": "one"}}"#;
    for login in [bearer(&secured.authority, "node", "ottla", 5), basic("node:secret")] {
        let (began, mut stream) = (Instant::now(), TcpStream::connect(&rest).unwrap());
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        write!(
            stream,
            "POST /v3/clusters/{id}/topics/orders/records HTTP/1.1\r\nHost: localhost\r\n{login}\r\n{JSON}\r\n\
             Transfer-Encoding: chunked\r\n\r\n{:x}\r\n{record}\r\n",
            record.len()
        )
        .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).expect("the node ends the stream");
        assert!(answer.contains("\"offset\"") && began.elapsed() > Duration::from_secs(2), "{answer}");
    }
}

#[test]
fn without_logins_programs_get_in_and_web_pages_do_not() {
    let cluster = Cluster::start(1, &[("ottla.http.hosts", "schemas.example")]).unwrap();
    let node = &cluster.nodes[0];
    let (registry, rest) =
        (format!("http://{}/subjects", node.registry()), format!("http://{}/topics", node.rest()));
    for url in [&registry, &rest] {
        for (words, status) in [
            (&[][..], 200),
            (&["-u", "any:thing"], 200),
            (&["-u", ":"], 200),
            (&["-H", "Host: schemas.example"], 200),
            (&["-H", "Host: evil.example"], 403),
            (&["-H", "Host: evil.example", "-u", "any:thing"], 403),
            (&["-H", "Origin: http://evil.example"], 403),
            (&["-H", "Origin: null", "-d", SCHEMA], 403),
            (&["-H", "Sec-Fetch-Site: cross-site"], 403),
            (&["-H", "Sec-Fetch-Site: none", "-A", "Gecko"], 200),
        ] {
            let answer = curl(url, words).unwrap();
            assert_eq!(answer.status, status, "{url} {words:?}: {answer:?}");
            assert!(answer.head.contains("nosniff") && answer.head.contains("content-length"), "{answer:?}");
        }
        assert_eq!(curl(&format!("{url}?{}", "x".repeat(16 * 1024)), &[]).unwrap().status, 414);
    }
    assert_eq!(curl(&rest, &["-A", "Gecko"]).unwrap().status, 403);
}

/// With either, one stranger made a node keep gigabytes.
#[test]
fn no_port_speaks_http2_or_keeps_long_headers() {
    let cluster = Cluster::start(1, &[]).unwrap();
    let node = &cluster.nodes[0];
    let endless_header = format!("GET / HTTP/1.1\r\nx: {}", "x".repeat(70_000));
    for address in [node.http(), node.registry(), node.rest()] {
        for request in ["PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0", &endless_header] {
            let mut connection = TcpStream::connect(address.trim_start_matches("http://")).unwrap();
            connection.set_read_timeout(Some(PATIENCE / 2)).unwrap();
            let mut answer = Vec::new();
            let ended =
                connection.write_all(request.as_bytes()).and_then(|()| connection.read_to_end(&mut answer));
            assert!(
                !ended.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock),
                "{address} waits for more"
            );
            assert!(answer.is_empty() || answer.starts_with(b"HTTP/1.1 4"), "{address}: {answer:?}");
        }
    }
}

#[test]
fn a_stranger_gets_one_response_per_connection() {
    let secured = Secured::start(&[]);
    let node = &secured.cluster.nodes[0];
    for address in [node.registry(), node.rest()] {
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream.write_all("GET /subjects HTTP/1.1\r\nHost: localhost\r\n\r\n".repeat(10).as_bytes()).unwrap();
        let mut answers = String::new();
        stream.read_to_string(&mut answers).unwrap();
        assert_eq!(answers.matches("HTTP/1.1 401").count(), 1, "{answers}");
    }
}
