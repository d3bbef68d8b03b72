use super::*;

#[test]
fn only_the_normal_form_sorts_keys() {
    let parsed = parse(r#"{ "title": "T", "properties": {"y": {"minimum": 0.10}, "x": true} }"#).unwrap();
    assert_eq!(parsed.canonical_text(), r#"{"title":"T","properties":{"y":{"minimum":0.10},"x":true}}"#);
    assert_eq!(parsed.normalized_text(), r#"{"properties":{"x":true,"y":{"minimum":0.10}},"title":"T"}"#);
    assert_eq!(parsed.record_name(&[]).unwrap(), "T");
    assert_eq!(parsed.field_names(), ["y", "x"]);
}

#[test]
fn only_new_schemas_must_be_well_formed() {
    assert!(parse("\"string\"").is_err());
    assert_eq!(schema(&json!({"$ref": DRAFT_4})).check_new(), Ok(()));
    for flawed in [
        of("record"),
        json!({"type": 1}),
        json!({"properties": {"a": "string"}}),
        json!({"required": true}),
        json!({"minLength": -1}),
        json!({"multipleOf": 0}),
        json!({"pattern": "("}),
        json!({"oneOf": {}}),
        json!({"exclusiveMinimum": true}),
        json!({"$schema": DRAFT_4, "exclusiveMinimum": 1}),
        modern(json!({"items": [true]})),
        json!({"$ref": "#/missing"}),
        json!({"$ref": "file:///etc/hosts"}),
    ] {
        assert!(matches!(schema(&flawed).check_new(), Err(SchemaError::Invalid(_))), "{flawed}");
    }
}

#[test]
fn an_unresolved_reference_accepts_nothing_and_equals_only_itself() {
    let remote = json!({"$ref": "https://example.com/a"});
    assert!(validate(&schema(&json!({"not": remote})), &json!(1)).is_err());
    assert!(problems(&remote, &remote, Policy::Strict).is_empty());
    assert!(!problems(&remote, &json!({"$ref": "https://example.com/b"}), Policy::Strict).is_empty());
}

#[test]
fn references_lead_by_pointer_anchor_address_or_import() {
    let imports = [
        ("parts/leaf.json", json!({"$id": "urn:leaf", "$ref": "#/$defs/n", "$defs": {"n": of("null")}})),
        ("parts/twig.json", json!({"$ref": "leaf.json"})),
    ]
    .map(|(name, text)| Import { name: name.into(), text: text.to_string().into() });
    let definitions = json!({
        "a/b c": [of("null")],
        "default": {"$anchor": "new", "type": "null"},
        "old": {"$id": "#old", "type": "null"},
        "inner": {"$id": "inner.json", "allOf": [{"$ref": "#/$defs/old"}]},
    });
    for reference in [
        "#/$defs/a~1b%20c/0",
        "#new",
        "#old",
        "inner.json",
        "parts/twig.json",
        "./parts/leaf.json#/$defs/n",
        "https://example.com/parts/leaf.json",
        "urn:leaf",
    ] {
        let text = json!({"$id": "https://example.com/top.json", "$ref": reference, "$defs": definitions});
        let parsed = Schema::parse(SchemaType::Json, &text.to_string(), &imports).unwrap();
        assert_eq!(parsed.check_new(), Ok(()));
        assert!(
            validate(&parsed, &json!(null)).is_ok() && validate(&parsed, &json!(1)).is_err(),
            "{reference}"
        );
    }
}
