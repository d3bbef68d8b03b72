use super::*;

/// Checks the kinds of problems when `new` reads `old`, and when `old` reads `new`.
#[track_caller]
fn files(old: &str, new: &str, expected: [&str; 2]) {
    let found = [(new, old), (old, new)].map(|(reader, writer)| {
        let problems = problems(&schema(reader), &schema(writer));
        problems.iter().filter_map(|problem| problem.split(':').next()).collect::<Vec<_>>().join(" ")
    });
    assert_eq!(found, expected, "from {old} to {new}");
}

#[track_caller]
fn fields(old: &str, new: &str, expected: [&str; 2]) {
    let file =
        |body| proto3(&format!("message M {{ {body} }} message P {{}} message Q {{}} enum E {{ Z = 0; }}"));
    files(&file(old), &file(new), expected);
}

const FINE: [&str; 2] = ["", ""];

#[test]
fn fields_come_go_and_change_their_names() {
    for new in ["bool x = 1; P p = 2;", "reserved 1;", "bool y = 1;", "P x = 9;", "map<bool, P> m = 2;"] {
        fields("bool x = 1;", new, FINE);
    }
    files("message M {}", "message M { optional group G = 1 {} }", FINE);
}

#[test]
fn what_records_do_not_hold_may_change() {
    let more = "import 'confluent/meta.proto'; option go_package = 'm'; service S { rpc R (M) returns (M); }";
    files("message M {}", &proto3(&format!("message M {{}} {more}")), FINE);
    files("message A {} message B {}", "message B {} message A {}", FINE);
    files("enum E { A = 0; B = 1; } enum F { X = 0; }", "enum E { C = 0; D = 2; }", FINE);
}

#[test]
fn a_type_may_change_within_its_family_only() {
    let families = "int32 int64 uint32 uint64 bool E, sint32 sint64, fixed32 sfixed32, fixed64 sfixed64, string bytes, float, double";
    let types = || families.split(", ").flat_map(|family| family.split(' ').map(move |name| (family, name)));
    for (family, name) in types() {
        for (other_family, other) in types() {
            let expected = if family == other_family { FINE } else { ["FIELD_SCALAR_KIND_CHANGED"; 2] };
            fields(&format!("{name} x = 1;"), &format!("{other} x = 1;"), expected);
        }
        for other in ["P x = 1;", "map<bool, bool> x = 1;"] {
            fields(&format!("{name} x = 1;"), other, ["FIELD_KIND_CHANGED"; 2]);
        }
    }
}

#[test]
fn maps_are_compared_by_key_and_value() {
    let map = "map<uint32, P> x = 1;";
    fields(map, "map<int64, P> renamed = 1;", FINE);
    fields(map, "repeated X x = 1; message X { option map_entry = true; bool key = 1; P value = 2; }", FINE);
    fields(map, "map<string, P> x = 1;", ["FIELD_SCALAR_KIND_CHANGED"; 2]);
    fields(map, "map<uint32, Q> x = 1;", ["FIELD_NAMED_TYPE_CHANGED"; 2]);
    fields(map, "repeated P x = 1;", ["FIELD_KIND_CHANGED"; 2]);
}

#[test]
fn messages_are_known_by_name() {
    fields("M x = 1;", ".M x = 1;", FINE);
    fields("P x = 1;", "Q x = 1;", ["FIELD_NAMED_TYPE_CHANGED"; 2]);
    fields("", "message N {}", ["", "MESSAGE_REMOVED"]);
    fields("message N { P x = 1; }", "message N { E x = 1; }", ["FIELD_KIND_CHANGED"; 2]);
    files("message A {}", "message A {} message B {}", ["", "MESSAGE_REMOVED"]);
    files("message A {}", "message B {}", ["MESSAGE_REMOVED"; 2]);
    files("package a; message A {}", "message A {}", ["PACKAGE_CHANGED"; 2]);
}

#[test]
fn imported_messages_count_if_they_are_used() {
    let with = |body| {
        let text = proto3("import 'i'; message M { I i = 1; }");
        ProtobufSchema::parse(&text, &[import("i", &proto3(body))]).unwrap()
    };
    let old = with("message I { float x = 1; } message Unused {}");
    assert!(problems(&with("message I {}"), &old).is_empty());
    let expected = "FIELD_SCALAR_KIND_CHANGED: field 1 (x) of I is written as float but read as bool";
    assert_eq!(problems(&with("message I { bool x = 1; }"), &old), [expected]);
}

#[test]
fn only_numbers_must_keep_a_written_label() {
    let changed = ["FIELD_NUMERIC_LABEL_CHANGED"; 2];
    for (name, expected) in
        [("double", changed), ("E", changed), ("bytes", FINE), ("string", FINE), ("P", FINE)]
    {
        let [bare, optional, repeated] =
            ["", "optional", "repeated"].map(|label| format!("{label} {name} x = 1;"));
        fields(&optional, &repeated, expected);
        fields(&bare, &optional, FINE);
        fields(&bare, &repeated, FINE);
    }
    files("message M { required bool x = 1; }", "message M { optional bool x = 1; }", changed);
}

#[test]
fn required_fields_neither_come_nor_go() {
    files(
        "message M {}",
        "message M { required bool x = 1; }",
        ["REQUIRED_FIELD_ADDED", "REQUIRED_FIELD_REMOVED"],
    );
}

#[test]
fn a_oneof_must_not_lose_what_was_written() {
    let both = "oneof o { P x = 1; P y = 2; }";
    fields("P x = 1;", both, FINE);
    fields("", both, FINE);
    fields("oneof renamed { P x = 1; P y = 2; }", both, FINE);
    fields("E x = 1;", both, ["FIELD_KIND_CHANGED"; 2]);
    fields("P x = 1; optional P y = 2;", both, ["MULTIPLE_FIELDS_MOVED_TO_ONEOF", ""]);
    fields("P x = 1; oneof o { P y = 2; }", both, ["FIELD_MOVED_TO_EXISTING_ONEOF", ""]);
    fields("oneof o { P x = 1; }", both, ["", "ONEOF_FIELD_REMOVED"]);
}
