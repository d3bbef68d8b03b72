use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::*;
use crate::protobuf::limits::{
    MAX_ELEMENTS, MAX_NAME_BYTES, MAX_NESTING, MAX_PROBLEMS, MAX_TOTAL_NAME_BYTES, MAX_VALUE_DEPTH,
};
use crate::protobuf::wire::Writer;

#[track_caller]
fn assert_too_complex<T>(result: Result<T, SchemaError>) {
    let error = result.err();
    assert!(matches!(error, Some(SchemaError::TooComplex(_))), "{error:?}");
}

fn numbered(count: usize, part: impl Fn(usize) -> String) -> String {
    (1..=count).map(part).collect()
}

fn wide(field_count: usize, type_name: &str) -> String {
    proto3(&format!(
        "message M {{ {} }}",
        numbered(field_count, |number| format!("{type_name} f{number}={number};"))
    ))
}

/// `bytes` as the field `number` of a message that begins with `head`, and that again, `depth` times.
fn wrapped(bytes: Vec<u8>, head: &[u8], number: i32, depth: usize) -> Vec<u8> {
    (0..depth).fold(bytes, |inner, _| {
        let mut outer = Writer(head.into());
        outer.bytes(number, inner);
        outer.0
    })
}

#[test]
fn declarations_nest_up_to_the_limit() {
    let nested = |depth| format!("{} optional A a = 1; {}", "message A {".repeat(depth), "}".repeat(depth));
    let deepest = schema(&nested(MAX_NESTING));
    assert_eq!(schema(&deepest.formatted("serialized").unwrap()).canonical_text(), deepest.normalized_text());
    assert_too_complex(ProtobufSchema::parse(&nested(MAX_NESTING + 1), &[]));
}

#[test]
fn nothing_nests_without_end() {
    for (head, level) in [
        ("message A {", "oneof o { group G = 1 {"),
        ("message A {", "optional group G = 1 {"),
        ("option a = ", "{ a: ["),
        ("option a = ", "< a "),
        ("option a", ".a"),
    ] {
        assert_too_complex(ProtobufSchema::parse(&format!("{head}{}", level.repeat(50_000)), &[]));
    }
    assert!(ProtobufSchema::parse(&format!("option a = {}", "[".repeat(50_000)), &[]).is_err());
    assert_too_complex(ProtobufSchema::parse(&format!("package a{};", ".a".repeat(MAX_NESTING + 1)), &[]));
    let messages = wrapped(wrapped(Vec::new(), b"\x0a\x01A", 3, 5000), b"", 4, 1);
    assert_too_complex(ProtobufSchema::parse(&STANDARD.encode(messages), &[]));

    let declaring = "import 'google/protobuf/descriptor.proto'; message O { optional O o = 1000; }
        extend google.protobuf.FileOptions { optional O o = 1000; }";
    let head = STANDARD.decode(schema(declaring).formatted("serialized").unwrap()).unwrap();
    let options = wrapped(wrapped(Vec::new(), b"", 1000, 5000), &head, 8, 1);
    assert_too_complex(ProtobufSchema::parse(&STANDARD.encode(options), &[]));
}

#[test]
fn elements_are_counted_over_all_files() {
    let widest = wide(MAX_ELEMENTS - 1, "M");
    let parsed = schema(&widest);
    assert!(problems(&parsed, &parsed).is_empty());
    assert_too_complex(ProtobufSchema::parse("import 'a';", &[import("a", &widest)]));
    assert_too_complex(ProtobufSchema::parse(&format!("option a = [{}1];", "1,".repeat(MAX_ELEMENTS)), &[]));
    assert_too_complex(ProtobufSchema::parse(&STANDARD.encode(b"\x1a\0".repeat(MAX_ELEMENTS + 1)), &[]));
}

#[test]
fn a_name_is_measured_with_its_package() {
    let named = |bytes| format!("package p; message {} {{}}", "N".repeat(bytes - ".p.".len()));
    schema(&named(MAX_NAME_BYTES));
    for bytes in [MAX_NAME_BYTES + 1, 1 << 20] {
        assert_too_complex(ProtobufSchema::parse(&named(bytes), &[]));
    }
}

#[test]
fn a_long_name_counts_for_each_use() {
    let used = |times| format!("{} package {};", wide(times, "M"), "p".repeat(MAX_NAME_BYTES - "..M".len()));
    schema(&used(MAX_TOTAL_NAME_BYTES / MAX_NAME_BYTES - 1));
    assert_too_complex(ProtobufSchema::parse(&used(MAX_TOTAL_NAME_BYTES / MAX_NAME_BYTES), &[]));
}

#[test]
fn imports_may_be_long_chains_and_diamonds_but_no_circles() {
    let link = |number: usize| {
        import(&number.to_string(), &format!("import '{}'; import '{}';", number + 1, number + 2))
    };
    let mut imports: Vec<_> = (0..5000).map(link).collect();
    assert!(ProtobufSchema::parse("import '0';", &imports).is_ok());
    imports.push(import("5000", "import '0';"));
    assert!(ProtobufSchema::parse("import '0';", &imports).unwrap_err().to_string().contains("cycle"));
}

#[test]
fn a_long_chain_of_types_is_compared_to_its_end_within_the_budget() {
    let chain =
        numbered(5000, |number| format!("message M{} {{ M{number} a = 1; M{number} b = 2; }}", number - 1));
    let [one, other] = ["bool", "bytes"].map(|last| {
        let imported = import("i", &proto3(&format!("{chain} message M5000 {{ {last} a = 1; }}")));
        ProtobufSchema::parse(&proto3("import 'i'; message A { M0 a = 1; }"), &[imported]).unwrap()
    });
    assert_eq!(problems(&one, &other).len(), 1);
    assert_too_complex(one.problems_reading(&other, &mut Budget::new(5000)));
}

#[test]
fn only_the_first_problems_are_listed() {
    let [one, other] = ["bool", "bytes"].map(|type_name| schema(&wide(MAX_PROBLEMS + 1, type_name)));
    assert_eq!(problems(&one, &other).len(), MAX_PROBLEMS);
}

#[test]
fn values_nest_up_to_the_limit() {
    let lists = schema(&wide(1, "repeated M"));
    let deepest = (1..MAX_VALUE_DEPTH).fold(json!({"f1": []}), |inner, _| json!({"f1": [inner]}));
    assert_eq!(decode(&lists, &encode(&lists, &deepest).unwrap()).unwrap(), deepest);
    assert_too_complex(encode(&lists, &json!({"f1": [deepest]})));
    assert_too_complex(decode(&lists, &[vec![0], wrapped(Vec::new(), b"", 1, MAX_VALUE_DEPTH)].concat()));
    assert!(decode(&lists, &[vec![0], vec![0x13; 100_000], vec![0x14; 100_000]].concat()).is_ok());

    let any = schema(&proto3("import 'google/protobuf/any.proto'; message M { google.protobuf.Any a = 1; }"));
    let within_itself = wrapped(Vec::new(), b"\x0a\x13google.protobuf.Any", 2, 2000);
    assert_too_complex(decode(&any, &wrapped(within_itself, &[0], 1, 1)));
}

#[test]
fn few_bytes_cannot_become_much_json() {
    let long_constant = format!("{} enum E {{ {} = 0; }}", wide(1, "repeated E"), "C".repeat(500));
    for (text, item) in [(wide(1000, "repeated M"), b"\x0a\0"), (long_constant, b"\x08\0")] {
        let decode =
            |count| schema(&text).decode(&[vec![0], item.repeat(count)].concat(), &mut Budget::new(30_000));
        assert!(decode(1).is_ok());
        assert_too_complex(decode(2000));
    }
    let many = json!({"f1": vec![true; 1000]});
    assert_too_complex(schema(&wide(1, "repeated bool")).encode(
        &many,
        &mut Vec::new(),
        &mut Budget::new(1000),
    ));
}

/// If each name cost a pass over the rest of the text, this would take minutes.
#[test]
fn names_cost_the_same_however_much_text_follows() {
    let messages = numbered(MAX_ELEMENTS - 10, |number| format!("message M{number} {{}}"));
    let long = schema(&proto3(&format!("{messages} // {}", "x".repeat(64 << 20))));
    assert_eq!(long.record_name(&[7]).as_deref(), Some("M8"));
}
