use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::*;

/// The only file in the set that `protoc --descriptor_set_out` makes of `everything.proto`.
const COMPILED: &str = include_str!("everything.base64");

fn by_descriptor(text: &str) -> ProtobufSchema {
    schema(&schema(text).formatted("serialized").unwrap())
}

#[test]
fn a_descriptor_says_the_same_as_its_text() {
    let normal = schema(EVERYTHING).normalized_text();
    assert_eq!(schema(COMPILED).normalized_text(), normal);
    assert_eq!(by_descriptor(EVERYTHING).normalized_text(), normal);
}

#[test]
fn a_text_with_full_names_has_the_canonical_text_of_its_descriptor() {
    let optional = proto3("message A { optional .A a = 1; bool _a = 2; oneof o { bytes long_name = 3; } }");
    for text in [optional, schema(COMPILED).canonical_text()] {
        assert_eq!(by_descriptor(&text).canonical_text(), schema(&text).canonical_text());
    }
}

#[test]
fn what_a_compiler_adds_is_not_printed_but_keeps_its_message_index() {
    let plain = proto3("message A { map<bool, .A> m = 1; message B {} }");
    let spelled_out = schema(&proto3(
        "message A { repeated MEntry m = 1 [json_name = 'm'];
            message MEntry { option map_entry = true; bool key = 1; A value = 2; } message B {} }",
    ));
    assert_eq!(spelled_out.canonical_text(), schema(&plain).canonical_text());
    assert_eq!(by_descriptor(&plain).canonical_text(), schema(&plain).canonical_text());
    assert_eq!(spelled_out.record_name(&[0, 1]).unwrap(), "A.B");
}

#[test]
fn options_that_are_declared_nowhere_stay_in_the_text_only() {
    let text = proto3(
        "import 'rules.proto'; message A { bool a = 1 [(rule) = 1, (confluent.field_meta).tags = 'T']; }",
    );
    assert!(schema(&text).canonical_text().contains("(rule) = 1"));
    let served = by_descriptor(&text).canonical_text();
    assert!(served.contains("\"T\"") && !served.contains("rule"), "{served}");
}

#[test]
fn a_name_cannot_hold_statements() {
    let error = ProtobufSchema::parse(&STANDARD.encode(b"\x22\x0e\x0a\x0cA{}message B"), &[]).unwrap_err();
    assert!(error.to_string().contains("not a valid name"), "{error}");
}

#[test]
fn a_damaged_descriptor_is_refused_or_gives_a_valid_text() {
    let text =
        "message A { map<bool, E> m = 1; oneof o { group G = 2 {} E e = 3 [default = Z, lazy = true]; }
        extensions 9; } enum E { Z = 0; reserved 1; } extend A { optional bytes x = 9 [default = '\\1']; }";
    let whole = STANDARD.decode(schema(text).formatted("serialized").unwrap()).unwrap();
    for (position, mask) in
        (0..whole.len()).flat_map(|position| [1, 2, 8, 32, 128].map(|mask| (position, mask)))
    {
        let mut damaged = whole.clone();
        damaged[position] ^= mask;
        if let Ok(parsed) = ProtobufSchema::parse(&STANDARD.encode(damaged), &[]) {
            assert!(problems(&by_descriptor(&parsed.normalized_text()), &parsed).is_empty());
        }
    }
}
