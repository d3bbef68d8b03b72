//! Whether a reader's schema resolves everything that a writer's schema can write.

use indexmap::IndexSet;

use super::model::{Branches, Fields, Kind, Type, TypeId, Types};
use crate::error::excerpt;
use crate::{Budget, SchemaError};

/// The most missing symbols that one message lists.
const MAX_LISTED_SYMBOLS: usize = 10;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Pair {
    reader: TypeId,
    writer: TypeId,
}

type Comparison<'a> = crate::comparison::Comparison<'a, Pair>;

pub(super) fn problems(
    readers: &Types,
    writers: &Types,
    budget: &mut Budget,
) -> Result<Vec<String>, SchemaError> {
    let rules = Rules { readers, writers };
    let root = Pair { reader: readers.root, writer: writers.root };
    Comparison::run(root, budget, |pair, comparison| rules.judge(pair, comparison))
}

struct Rules<'a> {
    readers: &'a Types,
    writers: &'a Types,
}

impl Rules<'_> {
    fn judge(&self, pair: Pair, comparison: &mut Comparison) -> Result<(), SchemaError> {
        let (reader, writer) = (&self.readers[pair.reader], &self.writers[pair.writer]);
        let labels = || {
            format!(
                "the reader has {} where the writer has {}",
                excerpt(reader.label()),
                excerpt(writer.label())
            )
        };
        if !names_match(reader, writer, comparison.budget)? && reader.kind.keyword() == writer.kind.keyword()
        {
            comparison.problem("NAME_MISMATCH", &["name"], || {
                format!("{}: keep the name or add an alias", labels())
            });
        }
        match (&reader.kind, &writer.kind) {
            (_, Kind::Union(branches)) => {
                branches.values().try_for_each(|&writer| comparison.require(Pair { writer, ..pair }, &[]))?;
            }
            (Kind::Union(branches), _) => self.union(branches, pair.writer, comparison)?,
            (&Kind::Array(reader), &Kind::Array(writer)) => {
                comparison.require(Pair { reader, writer }, &["items"])?;
            }
            (&Kind::Map(reader), &Kind::Map(writer)) => {
                comparison.require(Pair { reader, writer }, &["values"])?;
            }
            (Kind::Record { fields: read, .. }, Kind::Record { fields: written, .. }) => {
                fields(read, written, comparison)?;
            }
            (Kind::Enum { symbols: read, default: None }, Kind::Enum { symbols: written, .. }) => {
                symbols(read, written, comparison)?;
            }
            (Kind::Fixed { size_bytes: read }, Kind::Fixed { size_bytes: written }) if read != written => {
                comparison.problem("FIXED_SIZE_MISMATCH", &["size"], || {
                    format!("the reader expects {read} bytes and the writer writes {written}")
                });
            }
            (Kind::Long, Kind::Int)
            | (Kind::Float, Kind::Int | Kind::Long)
            | (Kind::Double, Kind::Int | Kind::Long | Kind::Float)
            | (Kind::Bytes, Kind::String)
            | (Kind::String, Kind::Bytes) => {}
            (read, written) if read.keyword() == written.keyword() => {}
            _ => comparison.problem("TYPE_MISMATCH", &[], labels),
        }
        Ok(())
    }

    fn union(
        &self,
        branches: &Branches,
        writer: TypeId,
        comparison: &mut Comparison,
    ) -> Result<(), SchemaError> {
        let written = &self.writers[writer];
        // Trying the branch of the same name first keeps wide unions linear.
        let namesake = branches.get(written.label()).map(|&reader| Pair { reader, writer });
        if comparison.any_holds(namesake.into_iter())? {
            return Ok(());
        }
        let mut candidates = Vec::new();
        for &reader in branches.values() {
            if names_match(&self.readers[reader], written, comparison.budget)? {
                candidates.push(Pair { reader, writer });
            }
        }
        if comparison.any_holds(candidates.into_iter())? {
            return Ok(());
        }
        comparison.problem("MISSING_UNION_BRANCH", &[], || {
            format!("no branch of the reader's union can read the writer's {}", excerpt(written.label()))
        });
        namesake.map_or(Ok(()), |pair| comparison.require(pair, &[written.label()]))
    }
}

/// Names are compared without their namespaces, aliases with them.
fn names_match(reader: &Type, writer: &Type, budget: &mut Budget) -> Result<bool, SchemaError> {
    budget.spend_on_bytes(reader.label().len() + writer.label().len())?;
    let (Some(reader), Some(writer)) = (&reader.named, &writer.named) else { return Ok(true) };
    Ok(reader.name.simple() == writer.name.simple() || reader.aliases.contains(&writer.name))
}

fn fields(read: &Fields, written: &Fields, comparison: &mut Comparison) -> Result<(), SchemaError> {
    for (name, field) in read {
        let mut sources = Vec::new();
        for known_as in field.aliases.iter().filter(|alias| *alias != name).chain([name]) {
            comparison.budget.spend_on_bytes(known_as.len())?;
            sources.extend(written.get(known_as));
        }
        let path = ["fields", name];
        match sources[..] {
            [source] => comparison.require(Pair { reader: field.type_id, writer: source.type_id }, &path)?,
            [] if field.default.is_some() => {}
            [] => comparison.problem("READER_FIELD_MISSING_DEFAULT_VALUE", &path, || {
                format!("the writer has no field '{}' and the reader has no default for it", excerpt(name))
            }),
            _ => comparison.problem("NAME_MISMATCH", &path, || {
                "the name and aliases of the reader's field match several fields of the writer".into()
            }),
        }
    }
    Ok(())
}

fn symbols(
    read: &IndexSet<String>,
    written: &IndexSet<String>,
    comparison: &mut Comparison,
) -> Result<(), SchemaError> {
    written.iter().try_for_each(|symbol| comparison.budget.spend_on_bytes(symbol.len()))?;
    if !written.is_subset(read) {
        comparison.problem("MISSING_ENUM_SYMBOLS", &["symbols"], || {
            let missing: Vec<_> =
                written.difference(read).take(MAX_LISTED_SYMBOLS).map(|symbol| excerpt(symbol)).collect();
            format!("the reader's enum has no default and lacks {}", missing.join(", "))
        });
    }
    Ok(())
}
