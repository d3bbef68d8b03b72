use super::*;
use crate::avro::MAX_VALUE_DEPTH;
use crate::avro::parse::MAX_NAME_BYTES;
use crate::document::MAX_DEPTH;
use crate::framing::put_zigzag;

fn is_too_complex<Answer>(outcome: Result<Answer, SchemaError>) -> bool {
    matches!(outcome, Err(SchemaError::TooComplex(_)))
}

/// Records of which each holds the one before it.
fn chain(length: usize, innermost: &str) -> Vec<Value> {
    let held =
        |link: usize| link.checked_sub(1).map_or(json!(innermost), |before| json!(format!("T{before}")));
    (0..length).map(|link| holder(&format!("T{link}"), held(link))).collect()
}

#[test]
fn the_deepest_schema_fits_the_stack() {
    let arrays = (0..MAX_DEPTH).fold(json!("int"), |inner, _| with(json!({"type": "array"}), "items", inner));
    let records = (0..MAX_DEPTH / 3).fold(json!("int"), |inner, level| holder(&format!("R{level}"), inner));
    for deepest in [arrays, records] {
        let parsed = schema(&deepest);
        assert_eq!(parsed.normalized_text(), deepest.to_string());
        assert!(problems(&parsed, &parsed).is_empty());
    }
}

#[test]
fn a_long_chain_of_names_is_compared_but_never_nested() {
    let last_of = |innermost| {
        Schema::parse(SchemaType::Avro, "\"T4999\"", &[import(&chain(5000, innermost).into())]).unwrap()
    };
    let ints = last_of("int");
    assert_eq!(problems(&ints, &last_of("long")).len(), 1);
    assert_eq!(ints.formatted("resolved"), None);
    assert!(is_too_complex(parse(&chain(5000, "int").into_iter().rev().collect::<Value>().to_string())));
}

#[test]
fn wide_schemas_take_linear_work() {
    let names = || (0..50_000).map(|number| format!("n{number}"));
    for wide in [
        record("R", names().map(|name| json!({"name": name, "type": "int"})).collect()),
        json!({"type": "enum", "name": "E", "symbols": names().collect::<Value>()}),
        chain(5000, "int").into(),
    ] {
        let wide = schema(&wide);
        assert_eq!(wide.check_new(), Ok(()));
        assert_eq!(wide.problems_reading(&wide, Policy::Strict, &mut Budget::new(200_000)), Ok(vec![]));
    }
}

#[test]
fn a_long_namespace_cannot_be_multiplied() {
    let long = record(&format!("{}.R", "n".repeat(MAX_NAME_BYTES / 100)), json!([]));
    let aliases = (0..100).map(|number| format!("A{number}")).collect();
    assert!(is_too_complex(parse(&with(long, "aliases", aliases).to_string())));
}

#[test]
fn a_few_bytes_cannot_fill_the_memory() {
    let mut billion = Vec::new();
    put_zigzag(1_000_000_000, &mut billion);
    for items in [json!("null"), record("R", json!([{"name": "n".repeat(100_000), "type": "null"}]))] {
        let array = schema(&json!({"type": "array", "items": items}));
        assert!(is_too_complex(array.decode(&billion, &mut Budget::new(100_000))));
    }
    assert!(schema(&json!("string")).decode(&billion, &mut Budget::default()).is_err());
}

#[test]
fn values_nest_up_to_a_limit() {
    let list = schema(&holder("Link", json!(["null", "Link"])));
    let bytes = |links| [vec![2; links], vec![0]].concat();
    let longest = bytes(MAX_VALUE_DEPTH / 2 - 2);
    assert_eq!(encode(&list, &list.decode(&longest, &mut Budget::default()).unwrap()), Ok(longest));
    assert!(is_too_complex(list.decode(&bytes(MAX_VALUE_DEPTH / 2), &mut Budget::default())));
    let endless = schema(&record("R", json!([{"name": "again", "type": "R", "default": {}}])));
    assert!(is_too_complex(endless.check_new()) && is_too_complex(encode(&endless, &json!({}))));
}

#[test]
fn guessing_branches_is_paid_for() {
    let twins = schema(&holder("A", json!(["A", holder("B", json!(["A", "B"]))])));
    let value = (0..60).fold(json!(1), |inner, _| json!({"held": inner}));
    assert!(is_too_complex(twins.encode(&value, &mut Vec::new(), &mut Budget::new(100_000))));
}

#[test]
fn every_copy_of_a_default_or_a_property_is_paid_for_and_weighed() {
    let objects = 200;
    let nested = (0..objects).fold(json!(0), |inner, _| with(json!({}), "", inner));
    let field =
        |key| json!([with(json!({"name": "f", "type": record("E", json!([]))}), key, nested.clone())]);
    for (given, copies) in [
        (record("R", field("default")), 3),
        (record("R", field("note")), 2),
        (with(record("R", json!([])), "note", nested.clone()), 2),
        (with(json!({"type": "int"}), "note", nested.clone()), 2),
    ] {
        assert!(schema(&given).memory_bytes() > copies * objects * 200);
        let text = given.to_string();
        let mut budget = Budget::new(text.len() as u64 / 2);
        assert!(is_too_complex(Schema::parse_within(SchemaType::Avro, &text, &[], &mut budget)));
    }
}

#[test]
fn ordinary_defaults_and_properties_cost_only_their_text() {
    let date = json!({"type": "int", "connect.version": 1, "logicalType": "date"});
    let fields = (0..100).flat_map(|number| {
        [
            json!({"name": format!("a{number}"), "type": ["null", date], "default": null}),
            json!({"name": format!("b{number}"), "type": {"type": "map", "values": "int"}, "default": {}}),
            json!({"name": format!("c{number}"), "type": "int", "default": 0, "field-id": number}),
        ]
    });
    let text = record("R", fields.collect()).to_string();
    let mut budget = Budget::new(1 + text.len() as u64 / 4);
    assert!(Schema::parse_within(SchemaType::Avro, &text, &[], &mut budget).is_ok());
}
