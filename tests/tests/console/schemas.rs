//! Subjects, and messages that are written and shown with their schemas.

use ottla_tests::Cluster;
use serde_json::json;

use crate::http::{change, get};

const MONEY: &str = r#"{"type":"record","name":"Money","fields":[{"name":"cents","type":"long"}]}"#;
const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"price","type":"Money"}]}"#;

fn run(cluster: &Cluster, line: &str, input: &str) {
    cluster.ottla_with_input(&line.split(' ').collect::<Vec<_>>(), input.as_bytes()).unwrap().ok().unwrap();
}

#[test]
fn a_subject_shows_its_versions_and_who_uses_them() {
    let cluster = Cluster::start(1, &[]).unwrap();
    let port = cluster.nodes[0].http_port;
    assert_eq!(get(port, "/schemas").ok()["subjects"], json!([]));
    for (line, input) in [
        ("topic create orders", ""),
        ("schema compatibility shop/money --set none", ""),
        ("schema register shop/money -", r#""int""#),
        ("schema register shop/money -", MONEY),
        ("schema register shop/money -", r#""long""#),
        ("schema delete shop/money --version 3 --yes", ""),
        ("schema register orders-value - --reference Money=shop/money", ORDER),
        ("schema register copy -", MONEY),
        ("schema register gone -", MONEY),
        ("schema delete gone --yes", ""),
    ] {
        run(&cluster, line, input);
    }
    for (query, total) in [("", 3), ("deleted=true", 4), ("id=2", 2), ("id=99", 0), ("search=SHOP", 1)] {
        assert_eq!(
            get(port, &format!("/schemas?{query}")).ok()["subjects"].as_array().unwrap().len(),
            total,
            "{query}"
        );
    }
    let row = json!({
        "subject": "orders-value", "type": "AVRO", "version": 1, "id": 4, "deleted": false,
        "compatibility": "BACKWARD", "inherited": true, "topic": "orders",
    });
    assert_eq!(get(port, "/schemas?size=1&page=2").ok()["subjects"], json!([row]));
    let money = get(port, "/schemas/shop%2Fmoney").ok();
    assert_eq!((&money["version"]["schema"], &money["against"]["version"]), (&json!(MONEY), &json!(1)));
    assert_eq!(money["versions"][2], json!({ "version": 3, "deleted": true }));
    assert_eq!((&money["compatibility"], &money["inherited"]), (&json!("NONE"), &json!(false)));
    assert_eq!(money["referenced_by"], json!([{ "subject": "orders-value", "version": 1 }]));
    assert_eq!((&money["also_in"][0]["subject"], &money["topics"]), (&json!("copy"), &json!(["orders"])));
    assert!(get(port, "/schemas/shop%2Fmoney?version=3&against=0").ok()["against"].is_null());
    for (path, status) in
        [("none", 404), ("copy?version=2", 404), ("copy?against=2", 404), ("copy?version=0", 400)]
    {
        assert_eq!(get(port, &format!("/schemas/{path}")).status, status, "{path}");
    }

    let copies: Vec<_> = (0..50)
        .map(|number| json!({ "subject": format!("c{number}"), "versions": [{ "schema": MONEY }] }))
        .collect();
    run(&cluster, "apply - --yes", &json!({ "schemas": copies }).to_string());
    let crowded = get(port, "/schemas/copy").ok();
    assert_eq!((crowded["also_in"].as_array().unwrap().len(), &crowded["more_users"]), (50, &json!(true)));
}

#[test]
fn a_message_is_written_through_any_broker_and_shown_decoded() {
    let cluster = Cluster::start(2, &[]).unwrap();
    let port = cluster.nodes[0].http_port;
    run(&cluster, "topic create orders --assign 1,2", "");
    run(&cluster, "schema register money -", MONEY);
    run(&cluster, "schema register orders-value - --reference Money=money", ORDER);
    let schemas = get(port, "/topics/orders/schemas").ok();
    assert_eq!((&schemas["key"], &schemas["value"]["id"]), (&json!(null), &json!(2)));
    let write = |body| change(port, "POST", "/topics/orders/messages", Some(&body));
    let newest =
        |query: &str| get(port, &format!("/topics/orders/messages?{query}")).ok()["messages"][0].clone();

    let order = r#"{"price":{"cents":9007199254740993}}"#;
    for partition in 0..2 {
        let body = json!({ "key": { "text": "k" }, "value": { "json": order }, "headers": [["a", "b"]], "partition": partition });
        assert_eq!(write(body).ok(), json!({ "partition": partition, "offset": 0 }));
        let message = newest(&format!("partition={partition}"));
        assert_eq!(message["value"]["decoded"]["text"], order);
        assert_eq!(message["value"]["schema"], json!({ "id": 2, "type": "AVRO" }));
        assert_eq!((&message["key"]["text"], &message["headers"][0][1]["text"]), (&json!("k"), &json!("b")));
    }
    assert_eq!(newest("bytes=3")["value"]["decoded"], json!({ "text": "{\"p", "cut": true }));
    write(json!({ "value": { "base64": "AAAAAGMB" }, "partition": 0 })).ok();
    let unknown = &newest("partition=0")["value"];
    assert!(unknown["schema"]["error"].is_string() && unknown["base64"] == "AAAAAGMB", "{unknown}");
    let placed = write(json!({ "key": { "text": "k" }, "value": null })).ok();
    assert!(newest(&format!("partition={}", placed["partition"]))["value"].is_null());

    for (body, status) in [
        (json!({ "value": { "json": "{}" } }), 400),
        (json!({ "value": { "json": "{" } }), 400),
        (json!({ "value": { "base64": "?" } }), 400),
        (json!({ "key": { "text": "a forgotten value is no tombstone" } }), 400),
        (json!({ "key": { "json": "1" }, "value": null }), 404),
        (json!({ "partition": 2, "value": null }), 404),
    ] {
        assert_eq!(write(body.clone()).status, status, "{body}");
    }
    assert_eq!(change(port, "POST", "/topics/none/messages", Some(&json!({ "value": null }))).status, 404);
}
