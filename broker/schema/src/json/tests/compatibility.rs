use super::*;

const FINE: &str = "";

/// Checks the code of the first problem when `new` reads `old`, and when `old` reads `new`.
#[track_caller]
fn check(old: &Value, new: &Value, backward: &str, forward: &str) {
    let code = |reader, writer| {
        problems(reader, writer, Policy::Strict).concat().split(' ').take(1).collect::<String>()
    };
    assert_eq!([code(new, old), code(old, new)], [backward, forward], "{old} to {new}");
}

fn object(rest: impl Into<Value>) -> Value {
    with(of("object"), "additionalProperties", rest)
}

fn optional(object: &Value, property: Value) -> Value {
    with(object.clone(), "properties", json!({"age": property}))
}

fn required(object: &Value, property: Value) -> Value {
    with(optional(object, property), "required", ["age"])
}

#[test]
fn annotations_do_not_count() {
    for keyword in ["title", "description", "default", "$id", "format", "examples"] {
        check(&of("integer"), &with(of("integer"), keyword, "text"), FINE, FINE);
    }
}

#[test]
fn a_closed_object_may_gain_properties() {
    let removed = "PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL";
    for closed in [object(false), modern(json!({"unevaluatedProperties": false}))] {
        check(&closed, &optional(&closed, of("integer")), FINE, removed);
        check(&closed, &optional(&closed, json!(false)), FINE, FINE);
        check(
            &closed,
            &required(&closed, of("integer")),
            "REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL",
            removed,
        );
        check(&closed, &required(&closed, with(of("integer"), "default", 0)), FINE, removed);
    }
}

#[test]
fn an_open_object_may_lose_properties() {
    let open = of("object");
    check(&open, &optional(&open, of("integer")), "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", FINE);
    check(&open, &required(&open, of("integer")), "REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", FINE);
    check(&open, &optional(&open, json!(true)), FINE, FINE);
    check(&open, &object(false), "ADDITIONAL_PROPERTIES_REMOVED", FINE);
    check(&open, &object(of("null")), "ADDITIONAL_PROPERTIES_NARROWED", FINE);
}

#[test]
fn a_partly_open_object_must_cover_what_comes_and_goes() {
    let added = "PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL";
    let removed = "PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL";
    for partly in
        [object(of("integer")), json!({"patternProperties": {"^x": of("null"), "^a": of("integer")}})]
    {
        check(&partly, &optional(&partly, of("integer")), FINE, FINE);
        check(&partly, &optional(&partly, of("number")), FINE, removed);
        check(&partly, &optional(&partly, of("null")), added, removed);
    }
}

#[test]
fn a_property_becomes_required_only_with_a_default() {
    let old = optional(&of("object"), of("integer"));
    check(&old, &required(&old, of("integer")), "REQUIRED_ATTRIBUTE_ADDED", FINE);
    check(&old, &required(&old, with(of("integer"), "default", 0)), FINE, FINE);
}

#[test]
fn the_lenient_policy_lets_optional_properties_come_and_go() {
    let reads = |reader: &Value, writer: &Value| problems(reader, writer, Policy::Lenient).is_empty();
    let (open, closed) = (object(true), object(false));
    assert!(reads(&closed, &open) && reads(&object(of("null")), &open));
    assert!(reads(&optional(&open, of("null")), &open) && reads(&closed, &optional(&closed, of("null"))));
    assert!(!reads(&required(&open, of("null")), &open));
    assert!(!reads(&optional(&open, of("null")), &optional(&open, of("string"))));
}

#[test]
fn restrictions_may_only_go_or_widen() {
    for (type_name, keyword, wide, narrow, code, change) in [
        ("string", "minLength", json!(1), json!(2), "MIN_LENGTH", "INCREASED"),
        ("string", "maxLength", json!(2), json!(1), "MAX_LENGTH", "DECREASED"),
        ("number", "minimum", json!(-2), json!(-1.5), "MINIMUM", "INCREASED"),
        ("number", "maximum", json!(0.2), json!(0.1), "MAXIMUM", "DECREASED"),
        ("number", "exclusiveMinimum", json!(1), json!(2), "EXCLUSIVE_MINIMUM", "INCREASED"),
        ("number", "exclusiveMaximum", json!(2), json!(1), "EXCLUSIVE_MAXIMUM", "DECREASED"),
        ("number", "multipleOf", json!(0.1), json!(0.3), "MULTIPLE_OF", "EXPANDED"),
        ("array", "minItems", json!(1), json!(2), "MIN_ITEMS", "INCREASED"),
        ("array", "maxItems", json!(2), json!(1), "MAX_ITEMS", "DECREASED"),
        ("array", "uniqueItems", json!(false), json!(true), "UNIQUE_ITEMS", "ADDED"),
        ("object", "minProperties", json!(1), json!(2), "MIN_PROPERTIES", "INCREASED"),
        ("object", "maxProperties", json!(2), json!(1), "MAX_PROPERTIES", "DECREASED"),
        ("object", "dependencies", json!({"a": []}), json!({"a": ["b"]}), "DEPENDENCY_ARRAY", "EXTENDED"),
        ("object", "dependencies", json!({}), json!({"a": false}), "DEPENDENCY_SCHEMA", "ADDED"),
    ] {
        let narrow = with(of(type_name), keyword, narrow);
        check(&of(type_name), &narrow, &format!("{code}_ADDED"), FINE);
        check(&with(of(type_name), keyword, wide), &narrow, &format!("{code}_{change}"), FINE);
    }
    check(&of("string"), &with(of("string"), "pattern", "x"), "PATTERN_ADDED", FINE);
}

#[test]
fn some_changes_break_both_directions() {
    for (keyword, old, new, code) in [
        ("pattern", json!("x"), json!("y"), "PATTERN_CHANGED"),
        ("const", json!("x"), json!("y"), "ENUM_ARRAY_CHANGED"),
        ("enum", json!([1, 2]), json!([2, 3]), "ENUM_ARRAY_CHANGED"),
        ("multipleOf", json!(4), json!(6), "MULTIPLE_OF_CHANGED"),
        ("type", json!("array"), json!("null"), "TYPE_CHANGED"),
    ] {
        check(&json!({keyword: old}), &json!({keyword: new}), code, code);
    }
}

#[test]
fn types_and_values_may_be_added() {
    check(&of("integer"), &of("number"), FINE, "TYPE_NARROWED");
    check(&of("integer"), &json!({"type": ["null", "number"]}), FINE, "TYPE_CHANGED");
    check(&json!({"enum": [1.0]}), &json!({"enum": [2, 1]}), FINE, "ENUM_ARRAY_NARROWED");
    check(&with(of("string"), "enum", ["x"]), &of("string"), FINE, "TYPE_CHANGED");
    check(&json!(false), &of("null"), FINE, "TYPE_CHANGED");
    check(&of("null"), &json!({}), FINE, "TYPE_CHANGED");
    check(&json!({"not": of("number")}), &json!({"not": of("integer")}), FINE, "NOT_TYPE_EXTENDED");
    check(
        &with(of("string"), "connect.type", "bytes"),
        &with(of("number"), "connect.type", "bytes"),
        FINE,
        FINE,
    );
}

#[test]
fn branches_are_paired_in_any_order() {
    let (two, three) = (["null", "array"].map(of), ["string", "array", "null"].map(of));
    check(&json!({"oneOf": two}), &json!({"oneOf": three}), FINE, "SUM_TYPE_NARROWED");
    check(&json!({"allOf": two}), &json!({"allOf": three}), "PRODUCT_TYPE_EXTENDED", FINE);
    check(&json!({"oneOf": two}), &json!({"anyOf": two}), FINE, "COMBINED_TYPE_CHANGED");
    check(&json!({"allOf": [of("null"), of("null")]}), &json!({"oneOf": [of("null")]}), FINE, FINE);
    // The first branch has to give up its first choice, which is the only partner of the second.
    let limits = |limits: [u32; 2]| json!({"anyOf": limits.map(|most| json!({"maximum": most}))});
    check(&limits([1, 8]), &limits([9, 2]), FINE, "COMBINED_TYPE_SUBSCHEMAS_CHANGED");
}

#[test]
fn lists_of_items_are_open_or_closed_like_objects() {
    let tuples: [fn(&[Value], &Value) -> Value; 2] = [
        |first, rest| json!({"items": first, "additionalItems": rest}),
        |first, rest| modern(json!({"prefixItems": first, "items": rest})),
    ];
    let items = ["null", "number"].map(of);
    for tuple in tuples {
        for (rest, backward, forward) in [
            (json!(true), "ITEM_ADDED_TO_OPEN_CONTENT_MODEL", FINE),
            (json!(false), FINE, "ITEM_REMOVED_FROM_CLOSED_CONTENT_MODEL"),
            (of("integer"), FINE, "ITEM_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL"),
        ] {
            check(&tuple(&items[..1], &rest), &tuple(&items, &rest), backward, forward);
        }
        check(&tuple(&items, &json!(true)), &tuple(&items, &json!(false)), "ADDITIONAL_ITEMS_REMOVED", FINE);
    }
    check(&of("array"), &with(of("array"), "items", of("null")), "SCHEMA_ADDED", FINE);
}

#[test]
fn a_problem_in_a_recursive_schema_is_told_once_with_its_path() {
    let tree = |leaf| json!({"properties": {"parent": {"$ref": "#"}, "leaves": {"items": of(leaf)}}});
    assert_eq!(
        problems(&tree("null"), &tree("string"), Policy::Strict),
        ["TYPE_CHANGED at #/properties/leaves/items: the reader has null where the writer has string"]
    );
}
