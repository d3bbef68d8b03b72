//! Users, ACLs and quotas: changing them, and who may.

use std::time::Duration;

use ottla_tests::{Cluster, eventually};
use serde_json::{Value, json};

use crate::http::{change, get};
use crate::{as_user, with_sasl};

const ADMIN: &str = "node:node-secret";
const BOB: &str = "bob:bob-secret";
const BOB_WRITES: &str = "/acls?principal=User:bob&host=*&permission=allow&operation=write&resource_type=topic&resource_name=open&pattern=literal";

fn start(super_users: &str) -> (Cluster, u16) {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    let mut cluster = with_sasl(&format!("{authorizer}\nsuper.users={super_users}\n"));
    cluster.nodes[0].start().unwrap();
    cluster.await_brokers(1).unwrap();
    let port = cluster.nodes[0].http_port;
    await_login(port, ADMIN);
    (cluster, port)
}

fn await_login(port: u16, login: &str) {
    let works = || Ok((as_user(port, login, "GET", "/session", None).status == 200).then_some(()));
    eventually(Duration::from_secs(20), "the login works", works).unwrap();
}

fn for_bob(operations: Value) -> Value {
    json!({
        "principal": "User:bob", "host": "*", "permission": "allow", "operations": operations,
        "resource_type": "topic", "resource_name": "open", "pattern": "literal",
    })
}

#[test]
fn an_administrator_changes_users_and_quotas_and_others_do_not() {
    let (cluster, port) = start("User:node");
    let admin = |method, path, body| as_user(port, ADMIN, method, path, Some(&body));
    admin("PUT", "/users/alice", json!({ "password": "first-secret", "create_only": true })).ok();
    await_login(port, "alice:first-secret");
    assert_eq!(admin("PUT", "/users/alice", json!({ "password": "x", "create_only": true })).status, 409);
    assert_eq!(admin("PUT", "/users/alice", json!({ "password": "" })).status, 400);
    admin("PUT", "/users/alice", json!({ "password": "second-secret" })).ok();
    await_login(port, "alice:second-secret");
    assert_eq!(as_user(port, "alice:first-secret", "GET", "/session", None).status, 401);
    let users = admin("GET", "/users?search=ALI", json!({})).ok();
    assert_eq!(
        users["users"][0]["mechanisms"][1],
        json!({ "mechanism": "SCRAM-SHA-512", "iterations": 4096 })
    );
    assert!(!cluster.logs().contains("first-secret"));

    let (entity, limits) =
        (json!({ "user": "alice", "client-id": null }), json!({ "producer_byte_rate": 1024.0 }));
    let quota = json!({ "entity": entity, "set": limits });
    admin("PUT", "/quotas", quota.clone()).ok();
    assert_eq!(
        admin("GET", "/quotas?search=ali", json!({})).ok()["quotas"],
        json!([{ "entity": entity, "limits": limits }])
    );
    for wrong in [json!({ "entity": {}, "set": limits }), json!({ "entity": entity, "set": { "speed": 1 } })]
    {
        assert_eq!(admin("PUT", "/quotas", wrong).status, 400);
    }

    for (method, path, body) in [
        ("GET", "/users", json!({})),
        ("PUT", "/users/alice", json!({ "password": "mine" })),
        ("DELETE", "/users/nobody", json!({})),
        ("GET", "/quotas", json!({})),
        ("PUT", "/quotas", quota),
        ("POST", "/acls", for_bob(json!(["all"]))),
        ("DELETE", BOB_WRITES, json!({})),
    ] {
        assert_eq!(as_user(port, BOB, method, path, Some(&body)).status, 403, "{method} {path}");
        assert_eq!(change(port, method, path, Some(&body)).status, 403, "{method} {path} without a login");
    }

    admin("PUT", "/quotas", json!({ "entity": entity, "unset": ["producer_byte_rate"] })).ok();
    assert_eq!(admin("GET", "/quotas", json!({})).ok()["quotas"], json!([]));
    admin("DELETE", "/users/alice", json!({})).ok();
    assert_eq!(admin("DELETE", "/users/alice", json!({})).status, 404);
}

#[test]
fn acls_decide_who_writes_messages_and_sees_schemas() {
    let (cluster, port) = start("User:node;User:ANONYMOUS");
    let admin = |method, path: &str, body| as_user(port, ADMIN, method, path, Some(&body));
    cluster.ottla(&["apply", "--export"]).unwrap().ok().unwrap();
    for name in ["open", "_schemas"] {
        admin("POST", "/topics", json!({ "name": name, "configs": { "cleanup.policy": "compact" } })).ok();
    }
    for subject in ["open-value", "hidden-value"] {
        let key = json!({ "keytype": "SCHEMA", "subject": subject, "version": 1, "magic": 1 }).to_string();
        let value = json!({ "subject": subject, "version": 1, "id": 1, "schema": "\"int\"" }).to_string();
        admin(
            "POST",
            "/topics/_schemas/messages",
            json!({ "key": { "text": key }, "value": { "text": value } }),
        )
        .ok();
    }
    let message = json!({ "key": { "text": "k" }, "value": { "json": "1" } });
    let write = || as_user(port, BOB, "POST", "/topics/open/messages", Some(&message)).status;
    assert_eq!(write(), 403);
    for wrong in [json!([]), json!(["fly"]), (0..17).map(|number| format!("o{number}")).collect()] {
        assert_eq!(admin("POST", "/acls", for_bob(wrong)).status, 400);
    }
    admin("POST", "/acls", for_bob(json!(["read", "write"]))).ok();
    assert_eq!(write(), 200);
    let bob = |path| as_user(port, BOB, "GET", path, None);
    assert_eq!(bob("/schemas").ok()["page"]["total"], 1);
    assert_eq!(bob("/schemas/open-value").ok()["also_in"], json!([]));
    assert_eq!((bob("/schemas/hidden-value").status, bob("/topics/hidden/schemas").status), (403, 403));

    for too_wide in [BOB_WRITES.replace("&operation=write", ""), BOB_WRITES.replace("literal", "match")] {
        assert_eq!(admin("DELETE", &too_wide, json!({})).status, 400);
    }
    admin("DELETE", BOB_WRITES, json!({})).ok();
    assert_eq!((write(), admin("DELETE", BOB_WRITES, json!({})).status), (403, 404));
    assert_eq!(bob("/topics/open/messages").ok()["messages"][0]["value"]["decoded"]["text"], "1");

    // The Kafka listener requires a login, so neither the console nor the admin plane is a way around it.
    assert_eq!(get(port, "/schemas").status, 401);
    assert_eq!(change(port, "POST", "/topics/open/messages", Some(&message)).status, 401);
    assert!(get(port, "/topics/open/messages").ok()["messages"][0]["value"]["decoded"].is_null());
    assert!(cluster.ottla(&["schema", "get", "--id", "1"]).unwrap().stderr.contains("requires a login"));
    let export = cluster.ottla(&["apply", "--export"]).unwrap();
    assert!(export.code == Some(1) && export.stdout.contains("name: open"), "{export:?}");
}
