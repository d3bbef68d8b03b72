use super::*;

/// Whether the new schema reads the old one's data, and the reverse.
fn verdict(old: &Value, new: &Value) -> (bool, bool) {
    let (old, new) = (schema(old), schema(new));
    (problems(&new, &old).is_empty(), problems(&old, &new).is_empty())
}

#[test]
fn fields_need_a_writer_or_a_default() {
    let (city, zip) = (json!({"name": "city", "type": "string"}), json!({"name": "zip", "type": "int"}));
    let code = json!({"name": "code", "type": "int"});
    let old = record("Address", json!([city, zip]));
    for (fields, expected) in [
        (json!([zip, with(city.clone(), "doc", json!("where"))]), (true, true)),
        (json!([city, zip, with(code.clone(), "default", json!(0))]), (true, true)),
        (json!([city, zip, code]), (false, true)),
        (json!([city]), (true, false)),
        (json!([city, code]), (false, false)),
        (json!([city, with(code.clone(), "aliases", json!(["zip"]))]), (true, false)),
        (json!([city, with(zip.clone(), "aliases", json!(["city"]))]), (false, true)),
    ] {
        assert_eq!(verdict(&old, &record("Address", fields.clone())), expected, "{fields}");
    }
}

#[test]
fn types_change_only_by_promotion() {
    let numbers = ["int", "long", "float", "double"];
    let mut types: Vec<_> =
        numbers.iter().chain(&["null", "boolean", "string", "bytes"]).map(|name| json!(name)).collect();
    types.extend([
        json!({"type": "array", "items": "int"}),
        json!({"type": "map", "values": "int"}),
        json!({"type": "fixed", "name": "T", "size": 1}),
        json!({"type": "fixed", "name": "T", "size": 2}),
        json!({"type": "enum", "name": "T", "symbols": []}),
        record("T", json!([])),
    ]);
    let rank = |given: &Value| numbers.iter().position(|name| given == name);
    let is_text = |given: &Value| given == "string" || given == "bytes";
    for old in &types {
        for new in &types {
            let expected = old == new
                || (rank(old).is_some() && rank(old) < rank(new))
                || (is_text(old) && is_text(new));
            assert_eq!(verdict(old, new).0, expected, "{old} to {new}");
        }
    }
}

#[test]
fn logical_types_do_not_count() {
    let decimal = |scale| json!({"type": "bytes", "logicalType": "decimal", "precision": 12, "scale": scale});
    assert_eq!(verdict(&decimal(1), &decimal(4)), (true, true));
    assert_eq!(verdict(&json!("bytes"), &decimal(4)), (true, true));
}

#[test]
fn a_union_must_read_every_branch_that_is_written() {
    assert_eq!(verdict(&json!("float"), &json!(["boolean", "double"])), (true, false));
    assert_eq!(verdict(&json!(["null", "bytes"]), &json!(["long", "bytes", "null"])), (true, false));
    assert_eq!(verdict(&json!(["int", "long"]), &json!("long")), (true, true));
    let moved = json!([holder("a.T", json!("null")), holder("b.T", json!("int"))]);
    assert_eq!(verdict(&holder("a.T", json!("int")), &moved), (true, false));
}

#[test]
fn an_enum_reads_unknown_symbols_only_with_a_default() {
    let few = json!({"type": "enum", "name": "Light", "symbols": ["RED"]});
    let more = with(few.clone(), "symbols", json!(["GREEN", "RED"]));
    assert_eq!(verdict(&few, &more), (true, false));
    assert_eq!(verdict(&with(few, "default", json!("RED")), &more), (true, true));
}

#[test]
fn namespaces_count_in_aliases_but_not_in_names() {
    for kind in ["record", "enum", "fixed"] {
        let named = |name, aliases: &[&str]| json!({"type": kind, "name": name, "aliases": aliases, "fields": [], "symbols": [], "size": 1});
        let old = named("a.Old", &[]);
        assert_eq!(verdict(&old, &named("b.Old", &[])), (true, true));
        assert_eq!(verdict(&old, &named("a.New", &[])), (false, false));
        assert_eq!(verdict(&old, &named("a.New", &["Old"])), (true, false));
        assert_eq!(verdict(&old, &named("b.New", &["Old"])), (false, false));
    }
}

#[test]
fn a_problem_in_a_recursive_type_is_told_once_with_its_path() {
    let tree = |leaf| {
        let children = json!({"name": "children", "type": {"type": "array", "items": "Tree"}});
        schema(&record(
            "Tree",
            json!([children, {"name": "leaves", "type": {"type": "map", "values": leaf}}]),
        ))
    };
    assert_eq!(problems(&tree("long"), &tree("int")), [""; 0]);
    assert_eq!(
        problems(&tree("int"), &tree("long")),
        ["TYPE_MISMATCH at #/fields/leaves/values: the reader has int where the writer has long"]
    );
}
