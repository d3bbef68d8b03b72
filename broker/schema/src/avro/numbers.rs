//! Numbers as Java prints them. Its Avro reads every fraction in a schema into a double.

use crate::document::Document;

/// Rewrites `document`, if it is a number, as Java would after reading it.
pub(super) fn reprint(document: &mut Document) {
    let Document::Number(text) = document else { return };
    if text == "-0" {
        text.remove(0);
    } else if text.contains(['.', 'e', 'E'])
        && let Ok(number) = text.parse::<f64>()
    {
        *document = fraction(number);
    }
}

/// A double. Those that JSON has no number for are strings.
pub(super) fn fraction(number: f64) -> Document {
    if let Some(name) = name_of_non_finite(number) {
        return name.into();
    }
    if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return Document::Number(format!("{number:?}"));
    }
    let shortest = format!("{number:e}");
    let with_point = if shortest.contains('.') { shortest } else { format!("{number:.1e}") };
    Document::Number(with_point.to_ascii_uppercase())
}

pub(super) fn name_of_non_finite(number: f64) -> Option<&'static str> {
    match number {
        f64::INFINITY => Some("Infinity"),
        f64::NEG_INFINITY => Some("-Infinity"),
        _ => number.is_nan().then_some("NaN"),
    }
}

/// The value of a float or a double in JSON.
pub(super) fn from_json(value: &serde_json::Value) -> Option<f64> {
    match value.as_str() {
        Some("NaN") => Some(f64::NAN),
        Some("Infinity" | "INF") => Some(f64::INFINITY),
        Some("-Infinity" | "-INF") => Some(f64::NEG_INFINITY),
        _ => value.as_f64(),
    }
}

#[expect(clippy::cast_possible_truncation, reason = "the nearest float is what a field of that type holds")]
pub(super) fn nearest_float(number: f64) -> f32 {
    number as f32
}
