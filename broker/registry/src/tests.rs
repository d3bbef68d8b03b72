//! Sends requests to a registry, and applies the records that come out. After each change, the compacted log must give the same
//! registry.

use std::collections::BTreeMap;

use ottla_schema::framing::SchemaMark;
use serde_json::{Value, json};

use crate::references::{DEPTH_MAX, REFERENCES_MAX};
use crate::subject::NAME_BYTES_MAX;
use crate::{Call, Environment, LogRecord, Refusal, Registry, Request, Right};

struct Bench {
    registry: Registry,
    /// Compacted, with its tombstones gone.
    log: Vec<LogRecord>,
    allows: fn(Right<'_>) -> bool,
    memory_bytes_max: usize,
}

impl Bench {
    fn new() -> Self {
        Self { registry: Registry::default(), log: Vec::new(), allows: |_| true, memory_bytes_max: 1 << 30 }
    }

    /// The body of the response, or the error code.
    fn send(&mut self, line: &str, body: Value) -> Result<Value, u32> {
        let (method, target) = line.split_once(' ').unwrap();
        let call = Call { method: method.into(), target: target.into(), body: body.to_string().into() };
        let code = |refusal: Refusal| refusal.code;
        let request = Request::parse(&call).map_err(code)?;
        let environment =
            Environment { allows: &self.allows, cluster_id: "c", memory_bytes_max: self.memory_bytes_max };
        let answer = match self.registry.answer(&request, environment).map_err(code)? {
            Some(answer) => answer,
            None => {
                let decision = self.registry.decide(&request, environment).map_err(code)?;
                decision.records.into_iter().for_each(|record| self.append(record));
                self.restart();
                decision.answer
            }
        };
        Ok(if answer.is_empty() { Value::Null } else { serde_json::from_slice(&answer).unwrap() })
    }

    fn append(&mut self, record: LogRecord) {
        self.registry.apply(&record.key, record.value.as_deref(), 5).unwrap();
        self.registry.check();
        self.log.retain(|old| old.key != record.key);
        self.log.extend(record.value.is_some().then_some(record));
    }

    fn restart(&mut self) {
        let before = std::mem::take(&mut self.registry);
        for record in &self.log {
            self.registry.apply(&record.key, record.value.as_deref(), 5).unwrap();
        }
        let summary = |registry: &Registry| {
            let versions = registry.subjects("").flat_map(|subject| registry.versions(subject));
            let versions = versions
                .map(|one| (one.subject.clone(), one.number, one.is_deleted, one.entry.id, one.entry.guid));
            let ids: Vec<_> = before.contexts.keys().map(|context| registry.highest_id(context)).collect();
            (versions.collect::<Vec<_>>(), ids, registry.configs.clone(), registry.modes.clone())
        };
        assert_eq!(summary(&self.registry), summary(&before));
    }

    fn ask(&mut self, line: &str) -> Result<Value, u32> {
        self.send(line, Value::Null)
    }

    /// Id and version.
    fn register(&mut self, subject: &str, body: Value) -> Result<(i64, i64), u32> {
        let answer = self.send(&format!("POST /subjects/{subject}/versions"), body)?;
        Ok((answer["id"].as_i64().unwrap(), answer["version"].as_i64().unwrap()))
    }

    fn remove(&mut self, subject: &str) {
        self.ask(&format!("DELETE /subjects/{subject}")).unwrap();
        self.ask(&format!("DELETE /subjects/{subject}?permanent=True")).unwrap();
    }
}

fn by_id(id: &str) -> Request {
    Request::parse(&Call { method: "GET".into(), target: format!("/schemas/ids/{id}"), body: "".into() })
        .unwrap()
}

fn avro(schema: Value) -> Value {
    json!({"schema": schema.to_string()})
}

fn primitive(name: &str) -> Value {
    avro(json!(name))
}

fn with(mut body: Value, field: &str, value: Value) -> Value {
    body[field] = value;
    body
}

/// The record `T<number>`, which contains the record before it, from the subject of the same name.
fn link(number: usize) -> Value {
    let inner = number.checked_sub(1).map(|before| format!("T{before}"));
    let fields = json!([{"name": "f", "type": inner.as_deref().unwrap_or("int")}]);
    let references = inner.map(|name| json!([{"name": name, "subject": name, "version": -1}]));
    with(
        avro(json!({"type": "record", "name": format!("T{number}"), "fields": fields})),
        "references",
        json!(references),
    )
}

#[test]
fn an_id_belongs_to_a_schema_and_a_version_to_a_subject() {
    let mut bench = Bench::new();
    assert_eq!(bench.register("a", primitive("int")), Ok((1, 1)));
    assert_eq!(bench.register("a", primitive("long")), Ok((2, 2)));
    assert_eq!(bench.register("b%2Fc", primitive("long")), Ok((2, 1)));
    assert_eq!(bench.register("a", avro(json!({"type": "int"}))), Ok((1, 1)));
    assert_eq!(bench.register("a", with(primitive("float"), "version", json!(9))), Err(42201));
    assert_eq!(bench.log.len(), 3);
    assert_eq!(bench.ask("GET //schemas/ids/2/subjects/"), Ok(json!(["a", "b/c"])));
    assert_eq!(bench.ask("GET /subjects?offset=1&limit=-1"), Ok(json!(["b/c"])));
    assert_eq!(bench.ask("GET /subjects/a/versions/latest/schema"), Ok(json!("long")));
}

#[test]
fn a_guid_cannot_get_a_second_meaning() {
    let mut bench = Bench::new();
    let owned =
        |key: &str, value: &str| with(primitive("int"), "metadata", json!({"properties": {key: value}}));
    assert_eq!(bench.register("a", owned("ab", "c")), Ok((1, 1)));
    assert_eq!(bench.register(":.other:b", owned("a", "bc")), Err(42201));
}

#[test]
fn a_client_that_sends_a_descriptor_gets_one_back() {
    let mut bench = Bench::new();
    bench
        .register("a", json!({"schemaType": "PROTOBUF", "schema": "syntax = \"proto3\"; message M {}"}))
        .unwrap();
    let serialized = bench.ask("GET /schemas/ids/1?format=serialized").unwrap();
    for line in ["POST /subjects/a", "POST /subjects/a/versions", "POST /subjects/b/versions"] {
        let answer = bench.send(line, serialized.clone()).unwrap();
        assert_eq!((&answer["id"], &answer["schema"]), (&json!(1), &serialized["schema"]), "{line}");
    }
}

#[test]
fn old_clients_get_only_the_fields_that_they_know() {
    let mut bench = Bench::new();
    assert_eq!(
        bench.send("POST /subjects/a/versions?oldFields=true", primitive("int")),
        Ok(json!({"id": 1}))
    );
    assert_eq!(bench.ask("GET /schemas/ids/1?subject=a&oldFields=true"), Ok(primitive("int")));
    let version = json!({"subject": "a", "version": 1, "id": 1, "schema": "\"int\""});
    assert_eq!(bench.ask("GET /subjects/a/versions/1?oldFields=true"), Ok(version));
}

#[test]
fn only_an_id_in_the_named_place_needs_no_newer_records() {
    let mut bench = Bench::new();
    for (subject, name) in [("a", "int"), (":.dev:b", "int"), (":.dev:b", "long")] {
        bench.register(subject, primitive(name)).unwrap();
    }
    for (id, is_settled) in
        [("1", true), ("1?subject=a", true), ("2?subject=:.dev:", true), ("2", false), ("1?subject=c", false)]
    {
        assert_eq!(bench.registry.is_settled(&by_id(id)), is_settled, "{id}");
    }
}

#[test]
fn a_rule_gets_its_default_kind_and_mode() {
    let given = json!({"domainRules": [{"name": "r", "type": "CEL", "mode": null}], "enableAt": "CLIENT"});
    let answer =
        Bench::new().send("POST /subjects/a/versions", with(primitive("int"), "ruleSet", given)).unwrap();
    let rule =
        json!({"name": "r", "kind": "TRANSFORM", "mode": "WRITEREAD", "type": "CEL", "disabled": false});
    assert_eq!(answer["ruleSet"], json!({"domainRules": [rule], "enableAt": "CLIENT"}));
}

#[test]
fn small_requests_cannot_grow_the_log_or_the_contexts_without_limit() {
    let mut bench = Bench::new();
    bench.memory_bytes_max = 25_000;
    bench.register("a", avro(json!({"type": "int", "note": "x".repeat(10_000)}))).unwrap();
    assert_eq!(
        [2, 3].map(|version| bench.register("a", json!({"version": version}))),
        [Ok((1, 2)), Err(42205)]
    );
    bench
        .registry
        .contexts
        .extend((0..crate::register::CONTEXTS_FREE).map(|number| (format!(".{number}"), Default::default())));
    bench.allows = |right| right != Right::AlterClusterConfigs;
    assert_eq!(bench.register(":.more:a", primitive("int")), Err(40301));
}

#[test]
fn only_small_schemas_are_sent_without_a_turn() {
    let mut bench = Bench::new();
    bench.register("a", primitive("int")).unwrap();
    bench.register("b", avro(json!({"type": "int", "note": "x".repeat(40_000)}))).unwrap();
    let is_quick = |id| bench.registry.is_quick(&by_id(id));
    assert_eq!(["1", "1?format=resolved", "2"].map(is_quick), [true, false, false]);
}

#[test]
fn each_wrong_request_has_its_code() {
    let mut bench = Bench::new();
    bench.register("a", primitive("int")).unwrap();
    let long_name = format!("POST /subjects/{}/versions", "x".repeat(NAME_BYTES_MAX + 1));
    let bad_rule = json!({"migrationRules": [{"name": "r", "type": "CEL", "mode": "WRITE"}]});
    for (line, body, code) in [
        ("GET /none", json!(null), 404),
        ("PUT /subjects", json!({}), 405),
        ("GET /subjects/%ff/versions", json!(null), 400),
        ("GET /subjects/b/versions/1", json!(null), 40401),
        ("GET /subjects/a/versions/2", json!(null), 40402),
        ("GET /subjects/a/versions/0", json!(null), 42202),
        ("GET /schemas/ids/2", json!(null), 40403),
        ("GET /config/a", json!(null), 40408),
        ("GET /mode/a", json!(null), 40409),
        ("DELETE /subjects/a?permanent=true", json!(null), 40405),
        ("DELETE /subjects/a/versions/1?permanent=true", json!(null), 40407),
        ("POST /subjects/a", primitive("long"), 40403),
        ("POST /subjects/a/versions", json!(null), 422),
        ("POST /subjects/a/versions", json!([]), 400),
        ("POST /subjects/a/versions", primitive(&"x".repeat(1 << 20)), 413),
        ("POST /subjects/a/versions", primitive("string"), 40901),
        ("POST /subjects/a/versions", primitive("nothing"), 42201),
        ("POST /subjects/a/versions", with(primitive("int"), "ruleSet", bad_rule), 42210),
        ("POST /subjects/a%0A/versions", primitive("int"), 42208),
        ("POST /subjects/:.dev:/versions", primitive("int"), 42208),
        (&long_name, primitive("int"), 42208),
        ("PUT /config", json!({"compatibility": "some"}), 42203),
        ("PUT /mode/a", json!({"mode": "FORWARD"}), 42204),
    ] {
        assert_eq!(bench.send(line, body), Err(code), "{line}");
    }
    assert_eq!(bench.log.len(), 1);
}

#[test]
fn records_have_the_bytes_that_confluents_registry_reads() {
    let mut bench = Bench::new();
    bench.register("gone", primitive("long")).unwrap();
    bench.remove("gone");
    bench.register(":.dev:a", primitive("int")).unwrap();
    bench.ask("DELETE /contexts/dev/subjects/a").unwrap();
    bench.send("PUT /config", json!({"compatibility": "full"})).unwrap();
    bench.send("PUT /mode/b", json!({"mode": "READONLY"})).unwrap();
    let parts = bench.log.iter().flat_map(|record| [&record.key, record.value.as_ref().unwrap()]);
    assert_eq!(
        parts.map(|part| str::from_utf8(part).unwrap()).collect::<Vec<_>>(),
        [
            r#"{"keytype":"NOOP","subject":"__highest_id","magic":0}"#,
            r#"{"subject":"__highest_id","highestId":1}"#,
            r#"{"keytype":"SCHEMA","subject":":.dev:a","version":1,"magic":1}"#,
            r#"{"subject":":.dev:a","version":1,"id":1,"schemaType":"AVRO","schema":"\"int\"","deleted":false}"#,
            r#"{"keytype":"CONTEXT","tenant":"default","context":".dev","magic":0}"#,
            r#"{"tenant":"default","context":".dev"}"#,
            r#"{"keytype":"DELETE_SUBJECT","subject":":.dev:a","magic":0}"#,
            r#"{"subject":":.dev:a","version":1}"#,
            r#"{"keytype":"CONFIG","magic":0}"#,
            r#"{"compatibilityLevel":"FULL"}"#,
            r#"{"keytype":"MODE","subject":"b","magic":0}"#,
            r#"{"subject":"b","mode":"READONLY"}"#,
        ]
    );
}

#[test]
fn a_text_of_another_registry_is_kept_and_found() {
    let mut bench = Bench::new();
    let key = r#"{"magic":0,"version":4,"subject":"a","keytype":"SCHEMA"}"#;
    let value = json!({"id": 70, "schema": "{ \"type\": \"int\" }", "metadata": null, "later": 1});
    bench.append(LogRecord { key: key.into(), value: Some(value.to_string().into()) });
    assert!(bench.registry.apply(key.as_bytes(), Some(b"{"), 0).is_err());
    assert!(bench.registry.apply(br#"{"keytype":"LATER"}"#, Some(b"?"), 0).is_ok());
    assert_eq!(bench.register("a", primitive("int")), Ok((70, 4)));
    assert_eq!(bench.ask("GET /schemas/ids/70").unwrap()["schema"], value["schema"]);
    assert_eq!(bench.register("a", primitive("long")), Ok((71, 5)));
    let other = with(primitive("string"), "id", json!(70)).to_string();
    bench.append(LogRecord { key: key.replace(r#""a""#, r#""b""#).into(), value: Some(other.into()) });
    assert_eq!(bench.ask("GET /schemas/ids/70").unwrap()["schema"], value["schema"]);
    assert_eq!(bench.registry.counts().conflicts, 1);
}

#[test]
fn a_soft_deleted_schema_can_be_read_and_comes_back_with_its_id() {
    let mut bench = Bench::new();
    bench.register("a", primitive("int")).unwrap();
    assert_eq!(bench.ask("DELETE /subjects/a"), Ok(json!([1])));
    assert_eq!((bench.ask("GET /subjects"), bench.ask("DELETE /subjects/a")), (Ok(json!([])), Err(40404)));
    assert!(
        bench.registry.is_registered(SchemaMark::Id(1), "a")
            && !bench.registry.is_registered(SchemaMark::Id(1), "b")
    );
    assert_eq!(bench.register("a", primitive("int")), Ok((1, 2)));
    assert_eq!(bench.ask("GET /subjects/a/versions?deleted=true"), Ok(json!([2])));
}

#[test]
fn a_removed_id_does_not_lead_to_the_schema_of_another_context() {
    let mut bench = Bench::new();
    assert_eq!(bench.register(":.dev:b", primitive("long")), Ok((1, 1)));
    assert_eq!(bench.ask("GET /schemas/ids/1/schema"), Ok(json!("long")));
    assert_eq!(bench.register("a", primitive("int")), Ok((1, 1)));
    assert_eq!(bench.ask("GET /schemas/ids/1/schema?subject=b"), Ok(json!("long")));
    bench.remove("a");
    assert_eq!(
        (bench.ask("GET /schemas/ids/1"), bench.ask("DELETE /contexts/.dev")),
        (Err(40403), Err(42211))
    );
}

#[test]
fn the_same_id_under_another_subject_does_not_change_what_a_record_means() {
    let mut bench = Bench::new();
    let locate = |bench: &Bench, subject: &str| {
        let found = bench.registry.locate(SchemaMark::Id(1), subject).ok()?;
        Some((found.context.to_string(), found.is_guess))
    };
    bench.register(":.bob:pay-value", primitive("int")).unwrap();
    assert_eq!(locate(&bench, "other-value"), None);
    bench.allows = |right| matches!(right, Right::Describe("eve") | Right::Write("eve"));
    for subject in [":.a:eve-value", "eve-value"] {
        assert_eq!(bench.register(subject, primitive("long")), Ok((1, 1)));
        assert_eq!(locate(&bench, "pay-value"), Some((".bob".to_owned(), false)));
    }
    assert_eq!(bench.register(":.a:pay-value", primitive("long")), Err(40301));
    assert_eq!(locate(&bench, "eve-value"), Some((".".to_owned(), false)));
    assert_eq!(locate(&bench, ":.a:eve-value"), Some((".a".to_owned(), false)));
    assert_eq!(locate(&bench, "other-value"), Some((".".to_owned(), true)));
    assert_eq!(locate(&bench, ""), Some((".".to_owned(), false)));
}

#[test]
fn references_are_pinned_protected_and_limited() {
    let mut bench = Bench::new();
    assert_eq!(bench.register("T1", link(1)), Err(42201));
    for number in 0..=DEPTH_MAX {
        bench.register(&format!("T{number}"), link(number)).unwrap();
    }
    assert_eq!(bench.register("deep", link(DEPTH_MAX + 1)), Err(42201));
    let pinned = json!({"name": "T0", "subject": "T0", "version": 1});
    assert_eq!(bench.ask("GET /schemas/ids/2").unwrap()["references"][0], pinned);
    assert_eq!(
        bench.register("wide", with(link(1), "references", json!(vec![pinned; REFERENCES_MAX + 1]))),
        Err(42201)
    );
    assert_eq!(bench.ask("GET /subjects/T0/versions/1/referencedby"), Ok(json!([2])));
    assert_eq!(bench.ask("DELETE /subjects/T0"), Err(42206));
    let inline = bench.ask("GET /schemas/ids/2/schema?format=resolved").unwrap();
    assert_eq!(bench.send("POST /subjects/T1", avro(inline)).unwrap()["id"], 2);
}

#[test]
fn settings_are_inherited_field_by_field() {
    let mut bench = Bench::new();
    let metadata = |properties| json!({"properties": properties});
    bench
        .send(
            "PUT /config",
            json!({"compatibility": "FULL", "overrideMetadata": metadata(json!({"team": "x"}))}),
        )
        .unwrap();
    bench.send("PUT /config/a", json!({"compatibilityGroup": "major"})).unwrap();
    let major =
        |name, major| with(primitive(name), "metadata", metadata(json!({"major": major, "team": "y"})));
    bench.register("a", major("int", "1")).unwrap();
    assert_eq!(bench.register("a", primitive("int")), Ok((1, 1)));
    assert_eq!(bench.register("a", primitive("long")), Err(40901));
    assert_eq!(bench.register("a", major("long", "2")), Ok((2, 2)));
    let found = bench.ask("GET /subjects/a/metadata?key=major&value=1").unwrap();
    assert_eq!(found["metadata"], metadata(json!({"major": "1", "team": "x"})));
    bench.send("PUT /config/a", json!({"compatibilityGroup": null})).unwrap();
    assert_eq!(bench.ask("GET /config/a"), Ok(json!({"compatibilityLevel": "FULL"})));
}

#[test]
fn the_name_of_a_compatibility_group_is_short() {
    let mut bench = Bench::new();
    let group = |bytes| json!({"compatibilityGroup": "g".repeat(bytes)});
    bench.send("PUT /config/a", group(1_024)).unwrap();
    assert_eq!(bench.send("PUT /config/a", group(1_025)), Err(422));
    assert_eq!(bench.ask("GET /config/a").unwrap()["compatibilityGroup"], "g".repeat(1_024));
}

#[test]
fn modes_decide_who_chooses_ids_and_whether_anything_changes() {
    let mut bench = Bench::new();
    let imported =
        |name, id, version| with(with(primitive(name), "id", json!(id)), "version", json!(version));
    assert_eq!(bench.register("a", imported("int", 7, 3)), Err(42205));
    bench.send("PUT /mode/a", json!({"mode": "IMPORT"})).unwrap();
    assert_eq!(bench.register("a", imported("int", 7, 3)), Ok((7, 3)));
    assert_eq!(bench.register("a", imported("int", 8, 3)), Err(42207));
    for other_meaning in [imported("long", 7, 4), imported("long", 8, 3), primitive("long")] {
        assert_eq!(bench.register("a", other_meaning), Err(42205));
    }
    bench.send("PUT /mode", json!({"mode": "READONLY"})).unwrap();
    assert_eq!(bench.register("b", primitive("int")), Err(42205));
    assert_eq!(bench.register("a", imported("long", 8, 4)), Ok((8, 4)));
    bench.send("PUT /mode", json!({"mode": "READONLY_OVERRIDE"})).unwrap();
    assert_eq!(bench.ask("DELETE /subjects/a"), Err(42205));
    assert_eq!(bench.register("a", primitive("int")), Ok((7, 3)));
}

#[test]
fn rights_on_one_topic_reach_no_other_subject() {
    let mut bench = Bench::new();
    bench.register("T0", link(0)).unwrap();
    bench.send("PUT /config/mine-key", json!({"alias": "T0"})).unwrap();
    bench.allows =
        |right| matches!(right, Right::Describe("mine") | Right::Write("mine") | Right::AlterConfigs("mine"));
    bench.register("mine-value", link(0)).unwrap();
    for list in ["GET /subjects", "GET /schemas/ids/1/subjects"] {
        assert_eq!(bench.ask(list), Ok(json!(["mine-value"])));
    }
    assert_eq!(bench.ask("GET /schemas").unwrap().as_array().unwrap().len(), 1);
    assert_eq!(bench.ask("GET /schemas/ids/1?subject=T0").unwrap().get("subject"), None);
    for (line, body) in [
        ("GET /subjects/T0/versions", json!(null)),
        ("GET /subjects/absent/versions", json!(null)),
        ("GET /config/T0", json!(null)),
        ("GET /subjects/mine-key/versions/1", json!(null)),
        ("DELETE /subjects/mine-key", json!(null)),
        ("POST /compatibility/subjects/T0/versions", link(0)),
        ("POST /subjects/mine-value/versions", link(1)),
        ("PUT /config/mine-value", json!({"alias": "T0"})),
        ("PUT /config", json!({})),
        ("PUT /config/:.mine-value:", json!({})),
        ("PUT /mode/mine-value?force=true", json!({"mode": "IMPORT"})),
    ] {
        assert_eq!(bench.send(line, body), Err(40301), "{line}");
    }
}

#[test]
fn the_last_quarter_is_for_small_schemas_of_subjects_that_have_little() {
    let mut bench = Bench::new();
    let noted = |bytes: usize| avro(json!({"type": "int", "note": "x".repeat(bytes)}));
    bench.register("a", noted(300_000)).unwrap();
    bench.memory_bytes_max = bench.registry.counts().bytes / 3 * 4;
    bench.allows = |right| right != Right::AlterClusterConfigs;
    assert_eq!(bench.register("a", noted(1)), Err(42205));
    assert_eq!(bench.register("b", noted(40_000)), Err(42205));
    assert_eq!(bench.register("b", noted(1)), Ok((2, 1)));
    bench.allows = |_| true;
    assert_eq!(bench.register("c", noted(40_000)), Ok((3, 1)));
}

#[test]
fn a_full_registry_adds_nothing_and_can_be_emptied() {
    let mut bench = Bench::new();
    bench.register("a", primitive("int")).unwrap();
    bench.memory_bytes_max = bench.registry.counts().bytes;
    assert_eq!(bench.register("b", primitive("int")), Err(42205));
    assert_eq!(bench.send("PUT /config/b", json!({})), Err(42205));
    assert_eq!(bench.send("PUT /mode/b", json!({"mode": "READONLY"})), Err(42205));
    assert_eq!(bench.register("a", primitive("int")), Ok((1, 1)));
    bench.remove("a");
    assert_eq!(bench.register("b", primitive("int")), Ok((2, 1)));
}

#[test]
fn no_history_of_changes_and_compactions_gives_an_id_two_meanings() {
    for seed in 1..=20_u64 {
        let (mut bench, mut meanings, mut random) = (Bench::new(), BTreeMap::new(), seed);
        let mut below = |limit: usize| {
            random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            usize::try_from(random >> 33).unwrap() % limit
        };
        bench.send("PUT /config", json!({"compatibility": "NONE"})).unwrap();
        for _ in 0..200 {
            let (context, name, size) = (["", ":.x:"][below(2)], ["a", "b"][below(2)], below(6) + 1);
            let version = if below(2) == 0 { String::new() } else { format!("/versions/{}", below(4) + 1) };
            if below(3) > 0 {
                let deleted = bench
                    .ask(&format!("DELETE /subjects/{context}{name}{version}?permanent={}", below(2) == 0));
                assert!(deleted.err().is_none_or(|code| code / 100 == 404), "seed {seed}");
                continue;
            }
            let schema = avro(json!({"type": "fixed", "name": "F", "size": size}));
            let (id, _) = bench.register(&format!("{context}{name}"), schema).unwrap();
            assert_eq!(*meanings.entry((context, id)).or_insert(size), size, "seed {seed}");
        }
    }
}

#[test]
fn schemas_that_are_parsed_for_one_request_share_its_budget() {
    let mut bench = Bench::new();
    let text = format!(r#"{}{{"x":{:?}}}{}"#, r#"{"allOf":["#.repeat(40), [0; 200], "]}".repeat(40));
    bench.register("a", json!({"schemaType": "JSON", "schema": text})).unwrap();
    let source = bench.registry.source(&bench.registry.locate(SchemaMark::Id(1), "").unwrap()).unwrap();
    let mut budget = ottla_schema::Budget::new(100_000);
    assert!(source.parse(&mut budget).is_ok());
    assert!((0..10).any(|_| source.parse(&mut budget).is_err()));
}
