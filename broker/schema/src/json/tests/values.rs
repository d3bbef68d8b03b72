use super::*;

#[track_caller]
fn check(rules: Value, fitting: Value, other: Value) {
    let parsed = schema(&rules);
    assert_eq!(parsed.check_new(), Ok(()));
    assert_eq!(validate(&parsed, &fitting), Ok(()));
    assert!(matches!(validate(&parsed, &other), Err(SchemaError::Mismatch(_))));
}

#[test]
fn scalars() {
    check(of("integer"), json!(2.0), json!(2.5));
    check(json!({"type": ["null", "boolean"]}), json!(false), json!(0));
    check(json!({"minimum": 1}), json!("no number"), json!(0.9));
    check(json!({"maximum": 1, "exclusiveMinimum": 0}), json!(1), json!(0));
    check(json!({"$schema": DRAFT_4, "maximum": 1, "exclusiveMaximum": true}), json!(0.9), json!(1));
    check(json!({"multipleOf": 0.01}), json!(4.35), json!(4.351));
    check(json!({"maxLength": 2}), json!("äö"), json!("abc"));
    check(json!({"pattern": "b+$"}), json!("abb"), json!("bba"));
    check(json!({"const": {"a": 1, "b": 2}}), json!({"b": 2.0, "a": 1}), json!({"a": 1}));
}

#[test]
fn arrays() {
    check(
        json!({"items": [of("null")], "additionalItems": of("number")}),
        json!([null, 1]),
        json!([null, null]),
    );
    check(json!({"minItems": 1}), json!([0]), json!([]));
    check(json!({"uniqueItems": true}), json!([1, "1"]), json!([1, 1.0]));
    check(json!({"contains": of("null")}), json!([1, null]), json!([1]));
    check(modern(json!({"contains": true, "maxContains": 1})), json!([1]), json!([1, 2]));
    check(
        modern(json!({"allOf": [{"prefixItems": [true]}], "unevaluatedItems": false})),
        json!([1]),
        json!([1, 2]),
    );
}

#[test]
fn objects() {
    let (one, two) = (|| json!({"a": 1}), || json!({"a": 1, "b": 2}));
    check(json!({"required": ["b"]}), two(), one());
    check(json!({"maxProperties": 1}), one(), two());
    check(json!({"patternProperties": {"a": true}, "additionalProperties": false}), one(), two());
    check(json!({"propertyNames": {"enum": ["a"]}}), one(), two());
    check(json!({"dependencies": {"a": ["b"]}}), two(), one());
    check(modern(json!({"dependentSchemas": {"b": false}})), one(), two());
    let branches = json!([{"properties": {"a": true}}, {"properties": {"b": true}, "not": true}]);
    check(modern(json!({"anyOf": branches, "unevaluatedProperties": false})), one(), two());
}

#[test]
fn combinations() {
    check(json!({"oneOf": [of("number"), of("integer")]}), json!(1.5), json!(1));
    check(json!({"oneOf": [of("null"), of("number"), of("number")]}), json!(null), json!(1));
    check(json!({"if": of("number"), "then": {"minimum": 1}, "else": false}), json!(1), json!(null));
    let beside_reference = json!({"$ref": "#/$defs/n", "minimum": 5, "$defs": {"n": of("number")}});
    check(beside_reference.clone(), json!(1), json!(null));
    check(modern(beside_reference), json!(5), json!(1));
}

#[test]
fn values_are_checked_when_written_but_not_when_read() {
    let list = schema(&json!({"properties": {"list": {"items": {"maximum": 1.5}}}}));
    let (mut out, mut budget) = (Vec::new(), Budget::default());
    list.encode(&json!({"list": [1]}), &mut out, &mut budget).unwrap();
    assert_eq!(out, br#"{"list":[1]}"#);
    let unfit = list.decode(br#"{"list":[1,2]}"#, &mut budget).unwrap();
    assert_eq!(validate(&list, &unfit).unwrap_err().to_string(), "/list/1: expected at most 1.5");
    assert!(matches!(list.decode(b"{", &mut budget), Err(SchemaError::Mismatch(_))));
}
