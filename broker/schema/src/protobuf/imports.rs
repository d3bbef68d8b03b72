//! Finds, reads and links the files that a schema imports, directly or not.

use std::collections::{BTreeMap, BTreeSet};

use super::built_in;
use super::limits::ElementCount;
use super::linker::link;
use super::symbols::Symbols;
use super::syntax::{File, ImportKind};
use crate::error::excerpt;
use crate::{Budget, Import, SchemaError};

pub(super) struct Imported {
    pub symbols: Symbols,
    /// The paths that neither a reference nor a built-in file answers to. This is no error as long as no
    /// type of theirs is used: people rarely register the files that declare their options.
    pub missing: BTreeSet<String>,
}

/// `read` parses the source of one imported file.
pub(super) fn load(
    main: &File,
    references: &[Import],
    read: fn(&str, &mut ElementCount, &mut Budget) -> Result<File, SchemaError>,
    count: &mut ElementCount,
    budget: &mut Budget,
) -> Result<Imported, SchemaError> {
    let texts: BTreeMap<&str, &str> =
        references.iter().map(|import| (&*import.name, &*import.text)).collect();
    let (mut files, mut missing) = (BTreeMap::new(), BTreeSet::new());
    let mut wanted: Vec<String> = paths(main).map(String::from).collect();
    while let Some(path) = wanted.pop() {
        if files.contains_key(&path) {
            continue;
        }
        let Some(source) = texts.get(&*path).copied().or_else(|| built_in::text(&path)) else {
            missing.insert(path);
            continue;
        };
        let file = read(source, count, budget).map_err(|error| in_import(&path, error))?;
        wanted.extend(paths(&file).map(String::from));
        files.insert(path, file);
    }
    let (visible, mut symbols) = (visible_paths(main, &files), Symbols::default());
    for (path, file) in dependencies_first(main, &files)? {
        link(file, !visible.contains(path), &mut symbols, count).map_err(|error| in_import(path, error))?;
    }
    Ok(Imported { symbols, missing })
}

fn paths(file: &File) -> impl Iterator<Item = &str> {
    file.imports.iter().map(|(_, path)| path.as_str())
}

fn in_import(path: &str, error: SchemaError) -> SchemaError {
    match error {
        SchemaError::Invalid(what) => SchemaError::Invalid(format!("in {}: {what}", excerpt(path))),
        other => other,
    }
}

/// What `main` imports, and what those files pass on with `import public`.
fn visible_paths<'a>(main: &'a File, files: &'a BTreeMap<String, File>) -> BTreeSet<&'a str> {
    let (mut visible, mut waiting) = (BTreeSet::new(), paths(main).collect::<Vec<_>>());
    while let Some(path) = waiting.pop() {
        if visible.insert(path)
            && let Some(file) = files.get(path)
        {
            let public = file.imports.iter().filter(|(kind, _)| *kind == ImportKind::Public);
            waiting.extend(public.map(|(_, path)| path.as_str()));
        }
    }
    visible
}

/// A search in depth with a stack of its own, since a chain of imports can be long.
fn dependencies_first<'a>(
    main: &'a File,
    files: &'a BTreeMap<String, File>,
) -> Result<Vec<(&'a str, &'a File)>, SchemaError> {
    let (mut order, mut begun, mut finished) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    let mut stack: Vec<_> = paths(main).map(|path| (path, false)).collect();
    while let Some((path, has_its_imports)) = stack.pop() {
        let Some(file) = files.get(path).filter(|_| !finished.contains(path)) else { continue };
        if has_its_imports {
            finished.insert(path);
            order.push((path, file));
        } else if begun.insert(path) {
            stack.push((path, true));
            stack.extend(paths(file).map(|path| (path, false)));
        } else {
            return Err(SchemaError::Invalid(format!("{} is part of an import cycle", excerpt(path))));
        }
    }
    Ok(order)
}
