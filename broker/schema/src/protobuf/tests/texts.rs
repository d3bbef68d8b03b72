use super::*;

#[test]
fn the_canonical_text_keeps_all_but_layout_and_comments() {
    for line_end in ["\n", " ", " // }\r\n", "/* \" */"] {
        let parsed = schema(&EVERYTHING.replace('\n', line_end));
        assert_eq!(parsed.canonical_text(), EVERYTHING);
        assert_eq!(parsed.check_new(), Ok(()));
    }
}

#[test]
fn declarations_are_ordered_by_kind_and_inner_blank_lines_are_indented() {
    let parsed = schema(&proto3("enum E { Z = 0; } message A { message B { message C {} E e = 1; } }"));
    let expected =
        "syntax = \"proto3\";\n\nmessage A {\n  message B {\n    E e = 1;\n  \n    message C {}\n  }\n}\n";
    assert_eq!(parsed.canonical_text(), format!("{expected}enum E {{\n  Z = 0;\n}}\n"));
}

#[test]
fn the_normal_form_sorts_resolves_and_joins() {
    let normal = schema(EVERYTHING).normalized_text();
    assert_eq!(schema(&normal).normalized_text(), normal);
    assert!(normal.starts_with("package post.v1;\n\nimport \"confluent/meta.proto\";"));
    let on_one_line = normal.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [
        "reserved 15 to 17; reserved 20; reserved \"colour\";",
        r#"[ default = 16, json_name = "weight", (post.v1.unit) = { name: "g", scale: -1.5 } ]; required string"#,
        "tags: \"PII\"",
        "map<string, .post.v1.Parcel.Stamp>",
        "bool now = 6; .google.type.Date day = 7;",
        "BACK = -1; PLAIN = 0",
        "extend .post.v1.Parcel",
        "(stream .post.v1.Parcel)",
    ] {
        assert!(on_one_line.contains(part), "{part} is not in {normal}");
    }
}

#[test]
fn extensions_can_be_left_out() {
    let text = schema(EVERYTHING).formatted("ignore_extensions").unwrap();
    assert!(!text.contains("exten") && !text.contains("(unit)"), "{text}");
    assert!(text.contains("(confluent.field_meta)") && text.contains("packed"), "{text}");
    assert_eq!(schema(&text).formatted("resolved"), None);
}

#[test]
fn what_is_no_schema_is_refused_with_the_reason() {
    for (body, reason) in [
        ("\nmessage {", "line 2: expected a name"),
        ("message A {", "reached the end"),
        ("/* message A {}", "expected message"),
        ("import 'a", "not closed"),
        ("message A { B b = 1; }", "type B is unknown"),
        ("message B { message C {} } message A { message B {} B.C c = 1; }", "type B.C is unknown"),
        ("message A { google.protobuf.Any a = 1; }", "unknown"),
        ("message A {} enum A { Z = 0; }", "A is declared twice"),
        ("message A { bool a = 1; bool a = 2; }", "A.a is declared twice"),
        ("message A { bool a = 1; oneof o { bool b = 1; } }", "two fields with the number 1"),
        ("message A { bool a = 0; }", "must be from 1"),
        ("message A { bool a = 536870912; }", "must be from 1"),
        ("message A { required bool a = 1; }", "no required"),
        ("message A { oneof o { repeated bool a = 1; } }", "cannot be optional"),
        ("message A { map<float, A> a = 1; }", "key of a map"),
        ("service S { rpc R (bool) returns (bool); }", "not a message"),
    ] {
        let error = ProtobufSchema::parse(&proto3(body), &[]).unwrap_err().to_string();
        assert!(error.contains(reason), "{body}: {error}");
    }
    for text in ["", ";", "\0", "{}", "nonsense", "edition = '2023';", "message A { bool a = 1; }"] {
        assert!(matches!(ProtobufSchema::parse(text, &[]), Err(SchemaError::Invalid(_))), "{text}");
    }
}

#[test]
fn small_faults_only_count_in_new_schemas() {
    for text in [
        "enum E {}",
        "message A { optional uint32 a = 1 [default = -1]; }",
        "message A { repeated string a = 1 [packed = true]; }",
        "message A { extensions 5; } extend A { optional bool b = 6; }",
        "import 'google/type/color.proto'; message A { optional google.protobuf.BoolValue a = 1; }",
    ] {
        assert!(schema(text).check_new().is_err(), "{text}");
    }
}

#[test]
fn references_can_be_passed_on_and_replace_built_in_files() {
    let imports = [
        import(
            "google/type/date.proto",
            &schema("package x; message Own {}").formatted("serialized").unwrap(),
        ),
        import("all.proto", "import public 'google/type/date.proto';"),
    ];
    let text = proto3("package x.y; import 'all.proto'; message A { Own own = 1; }");
    assert_eq!(ProtobufSchema::parse(&text, &imports).unwrap().check_new(), Ok(()));
}

#[test]
fn message_indexes_name_a_record() {
    let parsed = schema(EVERYTHING);
    for (indexes, name) in [(&[][..], "Parcel"), (&[0, 0], "Parcel.Stamp"), (&[1], "Unit")] {
        assert_eq!(parsed.record_name(indexes), Some(format!("post.v1.{name}")));
    }
    assert_eq!(parsed.record_name(&[2]), None);
    assert_eq!(
        parsed.field_names().join(" "),
        "sender grams seal stamps_by_land speeds stop day now name scale"
    );
}
