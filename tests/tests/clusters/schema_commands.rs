//! `ottla schema`, `produce --schema`, `consume --schema` and the schemas of `ottla apply`, on real processes.

use std::time::Duration;

use ottla_tests::{Cluster, Output, eventually, ottla};
use serde_json::{Value, json};

const MONEY: &str = r#"{"type":"record","name":"Money","fields":[{"name":"cents","type":"long"}]}"#;
const PRICE: &str = r#"{"type":"record","name":"Price","fields":[{"name":"net","type":"Money"}]}"#;
const ORDER: &str = r#"{"type":"record","name":"Order","fields":[{"name":"price","type":"Price"}]}"#;

fn run(cluster: &Cluster, line: &str, input: &str) -> Output {
    cluster.ottla_with_input(&line.split(' ').collect::<Vec<_>>(), input.as_bytes()).unwrap()
}

#[track_caller]
fn text(cluster: &Cluster, line: &str, input: &str) -> String {
    let output = run(cluster, line, input).ok().unwrap();
    assert_eq!(output.stderr, "");
    output.stdout
}

#[track_caller]
fn document(cluster: &Cluster, line: &str, input: &str) -> Value {
    serde_json::from_str(&text(cluster, &format!("{line} --output json"), input)).unwrap()
}

#[track_caller]
fn fails(cluster: &Cluster, line: &str, input: &str, words: &str) {
    let output = run(cluster, line, input);
    assert!(
        output.code == Some(1) && (output.stderr.contains(words) || output.stdout.contains(words)),
        "{output:?}"
    );
}

#[test]
fn a_subject_is_registered_checked_configured_and_deleted() {
    let cluster = &Cluster::start(1, &[]).unwrap();
    assert_eq!(document(cluster, "schema list", ""), json!({ "subjects": [] }));
    assert!(text(cluster, "schema check a/b% -", r#""int""#).contains("no versions yet"));
    for (schema, number) in [(r#""int""#, 1), (r#"{"type": "int"}"#, 1), (r#""long""#, 2)] {
        let expected = json!({ "subject": "a/b%", "version": number, "id": number, "type": "AVRO" });
        assert_eq!(document(cluster, "schema register a/b% -", schema), expected);
    }
    assert_eq!(text(cluster, "schema get a/b%", ""), "\"long\"\n");
    assert_eq!(text(cluster, "schema get --id 1", ""), "\"int\"\n");
    fails(cluster, "schema get other", "", "ottla schema list");
    fails(cluster, "schema register a/b% -", "{", "Invalid schema");
    fails(cluster, "schema register a/b% -", MONEY, "incompatible");
    fails(cluster, "schema check a/b% -", MONEY, "not compatible");
    assert_eq!(document(cluster, "schema check a/b% - --version 1", r#"["int"]"#)["compatible"], true);

    text(cluster, "schema compatibility --set full-transitive", "");
    assert_eq!(document(cluster, "schema compatibility a/b% --set none", "")["inherited"], false);
    text(cluster, "schema check a/b% -", MONEY);
    assert!(text(cluster, "schema compatibility a/b% --unset", "").contains("FULL_TRANSITIVE (inherited)"));

    assert_eq!(run(cluster, "schema delete a/b%", "").code, Some(2), "nobody has confirmed it");
    fails(cluster, "schema delete a/b% --permanent --yes", "", "without --permanent");
    text(cluster, "schema delete a/b% --version 1 --yes", "");
    assert_eq!(document(cluster, "schema get a/b% --version 1", "")["deleted"], true);
    let listed = &document(cluster, "schema list a/* --deleted", "")["subjects"][0];
    assert_eq!((&listed["versions"], &listed["deleted_versions"]), (&json!([2]), &json!([1])));
    assert_eq!(document(cluster, "schema delete a/b% --yes", "")["versions"], json!([2]));
    assert_eq!(document(cluster, "schema delete a/b% --permanent --yes", "")["versions"], json!([1, 2]));
    assert_eq!(document(cluster, "schema list --deleted", "")["subjects"], json!([]));
}

#[test]
fn json_goes_in_and_comes_out_with_every_type_and_its_references() {
    let cluster = &Cluster::start(1, &[]).unwrap();
    text(cluster, "topic create avro json proto", "");
    for (arguments, schema) in [
        ("money -", MONEY),
        ("price - --reference Money=money", PRICE),
        ("avro-value - --reference Price=price:1", ORDER),
        ("count - --type json", r#"{"type":"integer"}"#),
        (
            "json-value - --reference n.json=count",
            r#"{"type":"object","properties":{"price":{"$ref":"n.json"}}}"#,
        ),
        ("inner -", r#"syntax = "proto3"; message Price { int32 cents = 1; }"#),
        (
            "proto-value - --reference p.proto=inner",
            r#"syntax = "proto3"; import "p.proto"; message Order { Price price = 1; }"#,
        ),
    ] {
        text(cluster, &format!("schema register {arguments}"), schema);
    }
    for (topic, value, bytes) in [
        ("avro", r#"{"price":{"net":{"cents":5}}}"#, "\0\0\0\0\x03\x0a"),
        ("json", r#"{"price":5}"#, "\0\0\0\0\x05{\"price\":5}"),
        ("proto", r#"{"price":{"cents":5}}"#, "\0\0\0\0\x07\0\x0a\x02\x08\x05"),
    ] {
        let lines = format!("{value}\n{{\"price\":\"free\"}}\n");
        fails(cluster, &format!("produce {topic} --schema"), &lines, "line 2: the value does not match");
        assert_eq!(text(cluster, &format!("consume {topic} --exit-at-end --format %v"), ""), bytes);
        assert_eq!(text(cluster, &format!("consume {topic} --exit-at-end --schema"), "").trim(), value);
    }
}

#[test]
fn keys_tombstones_and_records_without_a_schema_are_all_shown() {
    let cluster = &Cluster::start(1, &[]).unwrap();
    text(cluster, "topic create mixed", "");
    fails(cluster, "produce mixed --schema", "1", "mixed-value");
    text(cluster, "schema register mixed-key -", r#""string""#);
    text(cluster, "schema register money -", MONEY);
    let typed = "{\"key\":\"k\",\"value\":{\"cents\":9007199254740993}}\n{\"key\":\"k\",\"value\":null}";
    text(cluster, "produce mixed --json --key-schema --schema --subject money --schema-version 1", typed);
    text(cluster, "produce mixed", "plain\n\0\0\0\0cunknown");
    let in_header = json!({ "value": "\x04", "headers": [["__value_schema_id", "\0\0\0\0\x02"]] });
    text(cluster, "produce mixed --json", &in_header.to_string());

    let read = run(cluster, "consume mixed --group g --exit-at-end --schema --json", "").ok().unwrap();
    let records = read.stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let pairs: Value = records.map(|record| json!([record["key"], record["value"]])).collect();
    let large = json!({ "cents": 9_007_199_254_740_993_i64 });
    assert_eq!(
        pairs,
        json!([["k", large], ["k", null], [null, "plain"], [null, "\0\0\0\0cunknown"], [null, { "cents": 2 }]])
    );
    assert!(read.stderr.contains("offset 3 of mixed-0: schema 99 does not exist"), "{read:?}");
}

#[test]
fn a_restored_backup_has_the_same_ids_versions_and_deleted_versions() {
    let old = &Cluster::start(1, &[]).unwrap();
    for (line, input) in [
        ("schema register gaps -", r#""int""#),
        ("schema register gaps -", r#""long""#),
        ("schema register gaps -", r#""double""#),
        ("schema delete gaps --version 1 --yes", ""),
        ("schema delete gaps --version 1 --permanent --yes", ""),
        ("schema delete gaps --version 3 --yes", ""),
        ("schema register z-money - --normalize", MONEY),
        ("schema register price - --reference Money=z-money", PRICE),
        ("schema delete price --yes", ""),
        ("schema delete z-money --yes", ""),
        ("schema register z-money - --normalize", MONEY),
        ("schema register :.dev:proto -", "syntax = \"proto3\"; message A { int32 a = 1; }"),
        ("schema register json -", "{\"type\":\"object\",\"title\":\"ä \u{85}\u{7f}\u{2028} ${HOME}\"}"),
        ("schema compatibility --set full", ""),
        ("schema compatibility :.dev: --set none", ""),
        (
            "apply - --yes",
            "schemas: [{subject: json, mode: readonly}, {subject: other, configs: {alias: gaps}}]",
        ),
    ] {
        text(old, line, input);
    }
    let backup = text(old, "apply --export", "");
    assert!(
        backup.contains("alias: gaps") && backup.contains("READONLY") && !backup.contains("_schemas"),
        "{backup}"
    );

    let new = &Cluster::start(1, &[]).unwrap();
    text(new, "apply - --yes", &backup);
    assert_eq!(text(new, "apply --export", ""), backup);
    assert_eq!(text(new, "schema list --deleted", ""), text(old, "schema list --deleted", ""));
    text(new, "apply - --check --delete", &backup);
    let next = document(new, "schema register gaps -", r#"["long"]"#);
    assert_eq!((&next["version"], &next["id"]), (&json!(4), &json!(7)));

    // A refused import does not leave its subject in IMPORT mode.
    let taken = r#"schemas: [{subject: late, versions: [{version: 1, id: 2, schema: '"bytes"'}]}]"#;
    fails(new, "apply - --yes", taken, "belongs to another schema");
    text(new, "schema register late -", r#""bytes""#);
}

#[test]
fn files_add_versions_once_and_nothing_changes_if_one_is_incompatible() {
    let cluster = &Cluster::start(1, &[]).unwrap();
    let write = |name: &str, text: &str| std::fs::write(cluster.directory().join(name), text).unwrap();
    write("money.avsc", &MONEY.replace(',', ",\n"));
    write("price.avsc", PRICE);
    let wanted = "schemas:
  - {subject: a-price, versions: [{file: price.avsc, references: [{name: Money, subject: money, version: 1}]}]}
  - {subject: money, compatibility: full, versions: [{file: money.avsc}]}
";
    write("wanted.yaml", wanted);
    let apply = format!("apply {}", cluster.directory().join("wanted.yaml").display());
    assert_eq!(run(cluster, &format!("{apply} --check"), "").code, Some(2));
    assert_eq!(document(cluster, &format!("{apply} --yes"), "")["create"], 2);
    text(cluster, &format!("{apply} --check --delete"), "");

    write("money.avsc", &MONEY.replace("long", "string"));
    fails(
        cluster,
        &format!("{apply} - --yes"),
        "topics: [{name: new}]",
        "cannot add a version to subject money",
    );
    assert_eq!(document(cluster, "topic list new", "")["topics"], json!([]));

    assert_eq!(document(cluster, "apply - --yes --delete", "{topics: [], schemas: []}")["delete"], 2);
    assert_eq!(document(cluster, "schema list", "")["subjects"], json!([]));
    text(cluster, "schema get --id 2", "");
}

#[test]
fn an_export_has_more_schemas_than_one_response_of_the_registry() {
    let cluster = &Cluster::start(1, &[]).unwrap();
    text(cluster, "topic create _schemas --partitions 1 --config cleanup.policy=compact", "");
    let record = |id: usize| {
        let schema = json!({ "type": "fixed", "name": "F", "size": id }).to_string();
        let key = json!({ "keytype": "SCHEMA", "subject": "many", "version": id, "magic": 1 });
        json!({ "key": key, "value": { "subject": "many", "version": id, "id": id, "schema": schema } })
            .to_string()
    };
    text(cluster, "produce _schemas --json", &(1..=1_999).map(record).collect::<Vec<_>>().join("\n"));
    text(cluster, "schema get --id 1999", "");
    assert_eq!(
        document(cluster, "apply --export", "")["schemas"][0]["versions"].as_array().unwrap().len(),
        1_999
    );
}

#[test]
fn a_controller_sends_the_command_to_a_broker_which_checks_its_rights() {
    let authorizer = [
        ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
        ("allow.everyone.if.no.acl.found", "true"),
    ];
    let mut cluster = Cluster::start(1, &authorizer).unwrap();
    text(&cluster, "acl add --principal User:alice --topic hers --operation all", "");
    let id = cluster.add_controller().unwrap();
    let controller = cluster.node(id).unwrap();
    controller.start().unwrap();
    let register = |subject| {
        ottla(&["--server", &controller.grpc(), "schema", "register", subject, "-"], MONEY.as_bytes())
    };
    eventually(Duration::from_secs(60), "the controller knows the broker", || {
        Ok(register("ours-value")?.ok().ok())
    })
    .unwrap();
    let refused = register("hers-value").unwrap();
    assert!(refused.stderr.contains("Write on the topic 'hers'"), "{refused:?}");
}

#[test]
fn neither_a_context_nor_an_alias_leads_to_the_wrong_schema() {
    let cluster = &Cluster::start(1, &[]).unwrap();
    text(cluster, "topic create prices", "");
    text(cluster, "schema register old -", r#""int""#);
    text(cluster, "schema register money -", r#""long""#);
    text(cluster, "schema register :.dev:money -", MONEY);
    text(cluster, "schema register :.dev:prices-value - --reference Money=money", PRICE);
    let price = "{\"net\":{\"cents\":5}}\n";
    text(cluster, "produce prices --schema --subject :.dev:prices-value", price);
    assert_eq!(text(cluster, "consume prices --schema --exit-at-end", ""), price);

    text(cluster, "apply - --yes", "schemas: [{subject: old, configs: {alias: money}}]");
    fails(cluster, "apply - --yes --delete", "schemas: [{subject: money}]", "old is an alias of money");
    text(cluster, "schema get money", "");
}
