use super::*;

#[test]
fn the_canonical_text_is_javas() {
    for (given, canonical) in [
        (r#"{"type": "boolean", "doc": "lost"} // a comment"#, r#""boolean""#),
        (
            r#"{"n":[1.50,1e2,12345678.9,0.0001,-0,123456789012345678901],"type":"int"}"#,
            r#"{"type":"int","n":[1.5,100.0,1.23456789E7,1.0E-4,0,123456789012345678901]}"#,
        ),
        (
            r#"{"aliases":["a.G","b.G"],"own":1,"size":4,"doc":"d","name":"a.F","type":"fixed"}"#,
            r#"{"type":"fixed","name":"F","namespace":"a","doc":"d","size":4,"own":1,"aliases":["G","b.G"]}"#,
        ),
        (
            r#"{"type":"error","name":"R","fields":[{"order":"ASCENDING","default":"2","type":"float","name":"f"}]}"#,
            r#"{"type":"error","name":"R","fields":[{"name":"f","type":"float","default":2.0}]}"#,
        ),
        (
            r#"[{"type":"map","values":"F"},{"type":"fixed","name":"F","size":1}]"#,
            r#"[{"type":"map","values":{"type":"fixed","name":"F","size":1}},"F"]"#,
        ),
    ] {
        assert_eq!(parse(given).unwrap().canonical_text(), canonical);
        assert_eq!(parse(canonical).unwrap().canonical_text(), canonical);
    }
}

#[test]
fn the_normal_form_sorts_what_has_no_order() {
    let field = json!({"name": "f", "type": "double", "default": 1, "aliases": ["y", "x"], "b": {"d": 1, "c": 2}, "a": 0});
    let normalized = schema(&record("R", json!([field]))).normalized_text();
    assert!(
        normalized.ends_with(r#""default":1.0,"aliases":["x","y"],"a":0,"b":{"c":2,"d":1}}]}"#),
        "{normalized}"
    );
    assert_eq!(parse(&normalized).unwrap().canonical_text(), normalized);
    let date = schema(&json!({"type": "int", "b": 1, "a": 2, "logicalType": "date"}));
    assert_eq!(date.normalized_text(), r#"{"type":"int","logicalType":"date","a":2,"b":1}"#);
}

#[test]
fn imports_are_printed_by_name_unless_resolved() {
    let shared = json!({"type": "fixed", "name": "Shared", "size": 1});
    let imports = [import(&holder("a.Left", shared.clone())), import(&holder("a.Right", shared))];
    let text = holder("a.Top", json!(["a.Left", {"type": "Right"}])).to_string();
    let top = Schema::parse(SchemaType::Avro, &text, &imports).unwrap();
    assert!(top.canonical_text().contains(r#"["Left","Right"]"#));
    assert_eq!(problems(&parse(&top.formatted("resolved").unwrap()).unwrap(), &top), [""; 0]);
    assert_eq!(top.formatted("serialized"), None);
    assert_eq!((top.record_name(&[]).unwrap(), top.field_names()), ("a.Top".into(), vec!["held".into()]));
    assert!(Schema::parse(SchemaType::Avro, &holder("a.Left", json!("int")).to_string(), &imports).is_err());
}

#[test]
fn only_a_type_without_fields_may_be_defined_again() {
    let twice = |named: Value| parse(&json!([named, {"type": "array", "items": named}]).to_string());
    let repeated = twice(json!({"type": "enum", "name": "E", "symbols": ["X"]})).unwrap();
    assert!(repeated.canonical_text().ends_with(r#""items":"E"}]"#));
    assert!(twice(holder("R", json!("int"))).is_err());
}

#[test]
fn what_is_no_schema_is_refused() {
    for given in [
        json!(7),
        json!("Nowhere"),
        json!({"type": ["int"]}),
        json!({"type": "map"}),
        json!([["int"]]),
        json!(["long", {"type": "long", "logicalType": "time-micros"}]),
        json!({"type": "fixed", "name": "F", "size": -1}),
        json!({"type": "enum", "name": "E", "symbols": ["X", "X"]}),
        json!({"type": "enum", "name": "E", "symbols": ["X"], "default": "Y"}),
        holder("int", json!("int")),
        holder("R", holder("R", json!("int"))),
        record("R", json!([{"name": "f", "type": "int"}, {"name": "f", "type": "long"}])),
        record("R", json!([{"name": "f", "type": "int", "order": "random"}])),
    ] {
        assert!(matches!(parse(&given.to_string()), Err(SchemaError::Invalid(_))), "{given}");
    }
}

#[test]
fn only_new_schemas_need_proper_names_and_defaults() {
    for (name, is_proper) in [("straße._1", true), ("2nd", false), ("my-shop.R", false), ("", false)] {
        assert_eq!(schema(&record(name, json!([]))).check_new().is_ok(), is_proper, "{name}");
    }
    for (field_type, fitting, other) in [
        (json!("int"), json!(-1), json!(1_u64 << 31)),
        (json!("double"), json!("NaN"), json!(null)),
        (json!(["null", "string"]), json!("second"), json!(1)),
        (json!({"type": "array", "items": "long"}), json!([1]), json!([1.5])),
        (json!({"type": "map", "values": "boolean"}), json!({"k": true}), json!([])),
        (holder("Inner", json!("int")), json!({"held": 1}), json!({})),
    ] {
        let check = |default| {
            schema(&record("R", json!([{"name": "f", "type": field_type, "default": default}]))).check_new()
        };
        assert!(check(fitting).is_ok() && check(other).is_err(), "{field_type}");
    }
}
