use serde_json::json;

use super::*;

/// A message whose field `x` has this type.
fn holding(type_name: &str) -> ProtobufSchema {
    let imports = ["any", "duration", "field_mask", "struct", "timestamp", "wrappers"]
        .map(|name| format!("import 'google/protobuf/{name}.proto';"))
        .concat();
    schema(&proto3(&format!(
        "package google.protobuf.t; {imports} message M {{ {type_name} x = 1; }} enum E {{ A = 0; B = 1; }}"
    )))
}

#[test]
fn each_type_has_its_bytes() {
    let cases: &[(&str, Value, &[u8])] = &[
        ("int32", json!(0), b""),
        ("optional int32", json!(0), b"\x08\0"),
        ("int32", json!(-1), b"\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01"),
        ("uint64", json!("150"), b"\x08\x96\x01"),
        ("sint32", json!(i32::MIN), b"\x08\xff\xff\xff\xff\x0f"),
        ("sint64", json!("-2"), b"\x08\x03"),
        ("sfixed32", json!(-2), b"\x0d\xfe\xff\xff\xff"),
        ("fixed64", json!("1"), b"\x09\x01\0\0\0\0\0\0\0"),
        ("float", json!(0.1), b"\x0d\xcd\xcc\xcc\x3d"),
        ("double", json!("-Infinity"), b"\x09\0\0\0\0\0\0\xf0\xff"),
        ("bytes", json!("/w=="), b"\x0a\x01\xff"),
        ("repeated E", json!(["B", 7]), b"\x0a\x02\x01\x07"),
        ("repeated string", json!(["", "a"]), b"\x0a\0\x0a\x01a"),
        ("map<bool, uint32>", json!({"true": 2}), b"\x0a\x04\x08\x01\x10\x02"),
        ("M", json!({}), b"\x0a\0"),
        ("Timestamp", json!("1970-01-01T00:00:01Z"), b"\x0a\x02\x08\x01"),
        ("Duration", json!("2s"), b"\x0a\x02\x08\x02"),
        ("BoolValue", json!(false), b"\x0a\0"),
        ("FieldMask", json!("aB,c"), b"\x0a\x08\x0a\x03a_b\x0a\x01c"),
        ("Value", json!(null), b"\x0a\x02\x08\0"),
        ("Any", json!({"@type": "u", "value": "AQ=="}), b"\x0a\x06\x0a\x01u\x12\x01\x01"),
    ];
    for (type_name, value, payload) in cases {
        let (schema, value, bytes) = (holding(type_name), json!({"x": value}), [&[0], *payload].concat());
        assert_eq!(encode(&schema, &value).unwrap(), bytes, "{type_name}");
        assert_eq!(decode(&schema, &bytes).unwrap(), value, "{type_name}");
    }
}

#[test]
fn compound_values_come_back() {
    let inner =
        json!({"@type": "a/google.protobuf.Struct", "value": {"list": [1.5, null, "", {"is": true}, []]}});
    let parcel = json!({"sender": "", "weight": 3, "stampsByLand": {"se": {}}, "speeds": ["BACK"], "now": false,
        "stop": [{"town": "Lund"}, {}], "[post.v1.Parcel.route]": "9"});
    let any = json!({"x": {"@type": "a/google.protobuf.t.M", "x": inner}});
    for (schema, value) in [(holding("Any"), any), (schema(EVERYTHING), parcel)] {
        assert_eq!(decode(&schema, &encode(&schema, &value).unwrap()).unwrap(), value);
    }
}

#[test]
fn other_spellings_give_the_same_bytes() {
    let bytes = |value| encode(&schema(EVERYTHING), &value).unwrap();
    assert_eq!(
        bytes(json!({"seal": "_w", "sender": "a", "grams": "1e1", "speeds": [0], "day": null})),
        bytes(json!({"weight": 10, "sender": "a", "seal": "/w==", "speeds": ["PLAIN"]}))
    );
}

#[test]
fn values_that_do_not_fit_are_refused() {
    for (value, reason) in [
        (json!([]), "object"),
        (json!({}), "sender is required"),
        (json!({"other": 1}), "other is not in the schema"),
        (json!({"grams": 1, "weight": 1}), "twice"),
        (json!({"now": true, "day": {}}), "oneof"),
        (json!({"sender": 1}), "sender: expected a valid string"),
        (json!({"sender": "", "day": {"year": 1.5}}), "day: year: expected a valid int32"),
        (json!({"sender": "", "grams": 1_u32 << 31}), "sint32"),
        (json!({"sender": "", "speeds": ["FAST"]}), "Speed"),
    ] {
        let error = encode(&schema(EVERYTHING), &value).unwrap_err().to_string();
        assert!(error.contains(reason), "{value}: {error}");
    }
    assert!(encode(&holding("float"), &json!({"x": 1e39})).is_err());
    assert!(encode(&schema("enum E { A = 0; }"), &json!({})).is_err());
}

#[test]
fn reading_skips_merges_and_takes_the_last() {
    let schema = schema(&proto3(
        "message A {} message B { repeated int32 n = 1; B b = 2; oneof o { bool x = 3; bool y = 4; } }",
    ));
    let bytes = b"\x02\x02\x12\x02\x08\x01\x12\x03\x0a\x01\x02\x18\x01\x20\x01\x4b\x08\x05\x4c\x1a\0";
    assert_eq!(decode(&schema, bytes).unwrap(), json!({"n": [], "b": {"n": [1, 2]}, "y": true}));
    for broken in
        [&b""[..], b"\x02\x04", b"\0\0\0", b"\0\x0a\x7f", b"\0\x0b", b"\0\x0c", b"\0\x0b\x14", b"\0\x0f"]
    {
        assert!(matches!(decode(&schema, broken), Err(SchemaError::Mismatch(_))), "{broken:?}");
    }
}

#[test]
fn a_false_well_known_type_is_only_a_mismatch() {
    let schema = schema(&proto3("package google.protobuf; message Timestamp { bool seconds = 1; }"));
    assert!(matches!(decode(&schema, &[0]), Err(SchemaError::Mismatch(_))));
    assert!(matches!(encode(&schema, &json!("1970-01-01T00:00:01Z")), Err(SchemaError::Mismatch(_))));
}
