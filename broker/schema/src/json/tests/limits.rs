use super::*;
use crate::document::MAX_DEPTH;

fn is_too_complex<Answer>(outcome: Result<Answer, SchemaError>) -> bool {
    matches!(outcome, Err(SchemaError::TooComplex(_)))
}

/// Definitions of which each is `link` around a reference to the next.
fn chain(length: usize, link: fn(Value) -> Value, last: Value) -> Value {
    let links = (1..=length).map(|next| link(json!({"$ref": format!("#/links/{next}")})));
    with(json!({"$ref": "#/links/0"}), "links", links.chain([last]).collect::<Value>())
}

#[test]
fn the_deepest_schema_fits_the_stack() {
    let deepest =
        (1..MAX_DEPTH).fold(of("null"), |inner, _| with(json!({"$id": "a/"}), "additionalProperties", inner));
    let value = (1..MAX_DEPTH).fold(json!(null), |inner, _| with(json!({}), "a", inner));
    assert_eq!(validate(&schema(&deepest), &value), Ok(()));
    assert!(problems(&deepest, &deepest, Policy::Strict).is_empty());
}

#[test]
fn long_chains_of_references_are_compared() {
    for link in [|next| next, |next| json!({"items": next})] {
        let [reader, writer] = ["null", "array"].map(|last| chain(5000, link, of(last)));
        assert_eq!(problems(&reader, &writer, Policy::Strict).len(), 1);
    }
}

#[test]
fn references_in_a_circle_end() {
    let itself = json!({"$ref": "#"});
    for circle in [
        json!({"allOf": [itself, true]}),
        json!({"not": itself}),
        json!({"dependencies": {"a": itself}}),
        itself,
    ] {
        assert!(problems(&circle, &circle, Policy::Strict).is_empty());
        assert!(is_too_complex(validate(&schema(&circle), &json!({"a": 1}))));
    }
}

#[test]
fn paths_that_double_at_each_step_are_not_all_walked() {
    let forks =
        |last| chain(60, |next| json!({"oneOf": [next, with(next.clone(), "title", "twin")]}), of(last));
    assert!(problems(&forks("number"), &forks("integer"), Policy::Strict).is_empty());
    assert!(!problems(&forks("integer"), &forks("number"), Policy::Strict).is_empty());
    assert!(is_too_complex(validate(&schema(&forks("number")), &json!(1))));
}

#[test]
fn wide_schemas_take_linear_work_or_are_given_up() {
    let compare = |reader: &Schema, writer: &Schema| {
        reader.problems_reading(writer, Policy::Strict, &mut Budget::new(200_000))
    };
    let choice = |title| json!({"oneOf": (0..3000).map(|number| json!({"const": number, "title": title})).collect::<Value>()});
    let properties: Value = (0..10_000).map(|number| (number.to_string(), of("null"))).collect();
    for wide in
        [choice("old"), json!({"enum": (0..50_000).collect::<Value>()}), json!({"properties": properties})]
    {
        let wide = schema(&wide);
        assert_eq!(compare(&wide, &wide), Ok(vec![]));
    }
    assert!(is_too_complex(compare(&schema(&choice("old")), &schema(&choice("new")))));
    assert_eq!(validate(&schema(&json!({"uniqueItems": true})), &(0..20_000).collect()), Ok(()));
}

#[test]
fn a_long_address_cannot_be_multiplied() {
    let text =
        json!({"$id": format!("urn:{}/", "a".repeat(100_000)), "items": vec![json!({"$id": "urn:b"}); 1000]});
    assert!(is_too_complex(parse(&text.to_string())));
}

#[test]
fn decoded_values_are_paid_for_in_advance() {
    let bytes = json!(vec![0; 1000]).to_string().into_bytes();
    assert!(is_too_complex(schema(&json!(true)).decode(&bytes, &mut Budget::new(1000))));
}

#[test]
fn a_schema_and_its_imports_share_one_limit_for_their_documents() {
    let nested = format!("{}0{}", r#"{"":"#.repeat(100), "}".repeat(100));
    let text = format!(r#"{{"default":[{}]}}"#, vec![nested; 1000].join(","));
    let imports: Vec<_> =
        (0..5).map(|number| Import { name: number.to_string(), text: text.as_str().into() }).collect();
    assert!(is_too_complex(Schema::parse(SchemaType::Json, &text, &imports)));
}

#[test]
fn a_long_number_is_paid_for_each_time_that_it_is_read() {
    let parse = |levels: usize| {
        let (before, after) = (r#"{"allOf":["#.repeat(levels), "]}".repeat(levels));
        let text = format!(r#"{before}{{"const":0.{}}}{after}"#, "1".repeat(100_000));
        Schema::parse_within(SchemaType::Json, &text, &[], &mut Budget::new(100_000))
    };
    assert!(parse(2).is_ok());
    assert!(is_too_complex(parse(100)));
}
