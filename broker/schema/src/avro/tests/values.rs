use super::*;

fn decode(written_as: Value, bytes: &[u8]) -> Result<Value, SchemaError> {
    schema(&written_as).decode(bytes, &mut Budget::default())
}

#[test]
fn every_type_has_its_bytes() {
    for (written_as, value, bytes) in [
        (json!("null"), json!(null), &[][..]),
        (json!("boolean"), json!(true), &[1]),
        (json!("int"), json!(-65), &[0x81, 1]),
        (json!("long"), json!(1_u64 << 34), &[0x80, 0x80, 0x80, 0x80, 0x80, 1]),
        (json!("float"), json!(0.1), &0.1_f32.to_le_bytes()),
        (json!("double"), json!("-Infinity"), &f64::NEG_INFINITY.to_le_bytes()),
        (json!("string"), json!("é"), &[4, 0xc3, 0xa9]),
        (holder("R", json!("bytes")), json!({"held": "é"}), &[2, 0xe9]),
        (json!({"type": "fixed", "name": "F", "size": 2}), json!("ab"), b"ab"),
        (json!({"type": "enum", "name": "E", "symbols": ["X", "Y"]}), json!("Y"), &[2]),
        (json!({"type": "array", "items": ["int", "null"]}), json!([null, {"int": 3}]), &[4, 2, 0, 6, 0]),
        (json!({"type": "map", "values": "int"}), json!({"k": 1}), &[2, 2, b'k', 2, 0]),
        (json!(["null", holder("a.R", json!("int"))]), json!({"a.R": {"held": 2}}), &[2, 4]),
    ] {
        assert_eq!(encode(&schema(&written_as), &value).unwrap(), bytes);
        assert!((0..bytes.len()).all(|cut| decode(written_as.clone(), &bytes[..cut]).is_err()), "{value}");
        assert_eq!(decode(written_as, bytes), Ok(value));
    }
}

#[test]
fn bare_bytes_have_no_length() {
    assert_eq!(encode(&schema(&json!("bytes")), &json!("ab")).unwrap(), b"ab");
    assert_eq!(decode(json!("bytes"), b"ab"), Ok(json!("ab")));
}

#[test]
fn blocks_may_carry_their_size() {
    assert_eq!(
        decode(json!({"type": "array", "items": "int"}), &[3, 4, 2, 4, 2, 6, 0]),
        Ok(json!([1, 2, 3]))
    );
}

#[test]
fn a_bare_value_must_fit_exactly_one_branch() {
    let union = schema(&json!(["int", "string", "long", holder("R", json!("int"))]));
    assert_eq!(encode(&union, &json!("a")).unwrap(), [2, 2, b'a']);
    assert_eq!(encode(&union, &json!({"held": 1.0})).unwrap(), [6, 2]);
    for value in [json!(1), json!(1.5), json!(null), json!({"int": 1_u64 << 31})] {
        assert!(matches!(encode(&union, &value), Err(SchemaError::Mismatch(_))), "{value}");
    }
}

#[test]
fn a_missing_field_takes_its_default_unless_it_looks_misspelled() {
    let counted = schema(&record("R", json!([{"name": "count", "type": ["int", "long"], "default": 2}])));
    assert_eq!(encode(&counted, &json!({})).unwrap(), [0, 4]);
    assert_eq!(encode(&counted, &json!({"count": {"long": 1}, "more": 1})).unwrap(), [2, 2]);
    assert_eq!(
        encode(&counted, &json!({"cuont": 1})).unwrap_err().to_string(),
        "/cuont: the record has no such field"
    );
}

#[test]
fn a_mismatch_says_where_it_is() {
    let list = schema(&holder("R", json!({"type": "array", "items": ["null", "int"]})));
    let complaint = |value| encode(&list, &value).unwrap_err().to_string();
    assert_eq!(complaint(json!({"held": [1, "2"]})), "/held/1: expected a value of type int");
    assert_eq!(complaint(json!({})), "/held: the field is missing and has no default");
}
