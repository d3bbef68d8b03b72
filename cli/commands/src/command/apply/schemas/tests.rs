//! Files and plans, without a registry.

use std::path::Path;

use super::{Subjects, document, plan};
use crate::failure::Failure;

const BACKUP: &str = "
- {compatibility: full, mode: readonly}
- subject: a
  configs: {normalize: true}
  versions:
    - {version: 2, id: 8, deleted: true, schema: '[]', references: [{name: Z, subject: z, version: 5}]}
    - {version: 3, id: 9, schema: 'message A {}', metadata: {properties: {owner: '1'}}}
- subject: z
  versions: [{version: 5, id: 20, deleted: true, schema: '\"int\"'}]
";

fn read(text: &str) -> Result<Subjects, Failure> {
    let mut subjects = Subjects::new();
    document::add(&mut subjects, serde_saphyr::from_str(text).unwrap(), Path::new(""))?;
    Ok(subjects)
}

fn steps(wanted: &str, current: &str, delete: bool) -> Vec<String> {
    let steps = plan::plan(&read(wanted).unwrap(), &read(current).unwrap(), delete).unwrap();
    steps.iter().map(|step| format!("{} {}", step.subject, step.parts().2.join(", "))).collect()
}

#[test]
fn an_export_is_read_back_as_it_was() {
    let subjects = read(BACKUP).unwrap();
    let text = crate::output::yaml(&serde_json::json!(document::entries(subjects.clone())));
    assert_eq!(read(&text).unwrap(), subjects);
}

#[test]
fn a_restore_begins_with_what_others_refer_to_and_locks_last() {
    let expected = [
        "z version 5 with ID 20, AVRO",
        "a version 2 with ID 8, AVRO",
        "a version 3 with ID 9, PROTOBUF",
        "a version 2 (soft delete)",
        "z version 5 (soft delete)",
        " compatibility: (default) -> FULL",
        "a normalize: (default) -> true",
        " mode: (default) -> READONLY",
    ];
    assert_eq!(steps(BACKUP, "[]", false), expected);
    assert!(steps(BACKUP, BACKUP, true).is_empty());
}

#[test]
fn a_restore_that_was_killed_is_finished() {
    let half = BACKUP
        .replace("id: 20, deleted: true", "id: 20")
        .replace("- subject: z", "- subject: z\n  mode: import");
    assert_eq!(steps(BACKUP, &half, false), ["z mode: IMPORT -> (default)", "z version 5 (soft delete)"]);
}

#[test]
fn a_version_never_changes() {
    for other in [BACKUP.replace("id: 9", "id: 10"), BACKUP.replace("message A", "message B")] {
        assert!(plan::plan(&read(BACKUP).unwrap(), &read(&other).unwrap(), false).is_err());
    }
}

#[test]
fn delete_takes_subjects_and_settings_but_leaves_the_history_of_a_wanted_subject() {
    assert!(steps("[]", BACKUP, false).is_empty());
    assert_eq!(steps("[]", BACKUP, true), ["a version 3 (soft delete)"]);
    assert_eq!(steps("[{subject: a}]", BACKUP, true), ["a normalize: true -> (default)"]);
    assert!(steps("[{compatibility: backward, mode: readwrite}]", "[]", true).is_empty());
}

#[test]
fn references_in_a_circle_end() {
    let entry = |from, to| {
        format!(
            "- {{subject: {from}, versions: [{{schema: x, references: [{{name: x, subject: {to}, version: 1}}]}}]}}\n"
        )
    };
    assert_eq!(steps(&[entry("a", "b"), entry("b", "a")].concat(), "[]", false).len(), 2);
}

#[test]
fn entries_that_make_no_sense_are_refused() {
    for wrong in [
        "{versions: [{schema: x}]}",
        "{subject: a}, {subject: ':.:a'}",
        "{compatibility: sideways}",
        "{mode: off}",
        "{configs: {normalise: true}}",
        "{subject: a, versions: [{}]}",
        "{subject: a, versions: [{schema: x, id: 1}]}",
        "{subject: a, versions: [{schema: x, deleted: true}]}",
        "{subject: a, versions: [{schema: x, type: xml}]}",
        "{subject: a, versions: [{schema: x, references: [{name: b, subject: b, version: -1}]}]}",
        "{subject: a, versions: [{schema: x, id: 1, version: 1}, {schema: z, id: 2, version: 1}]}",
    ] {
        assert!(read(&format!("[{wrong}]")).is_err(), "{wrong}");
    }
}
