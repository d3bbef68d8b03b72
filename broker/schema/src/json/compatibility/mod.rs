//! Whether a reader's schema accepts what a writer's schema allows, by the rules of Confluent's registry.
//!
//! Those rules compare keyword with keyword and prove nothing. They do not look at changes within `if`,
//! `contains`, `propertyNames` or `patternProperties`, nor at required names that have no schema. Being
//! stricter would refuse the next version of a subject that was moved here.

mod arrays;
mod combinations;
mod objects;
mod scalars;

use super::model::{Graph, NodeId, Quantifier, Shape, TypeRules};
use crate::comparison::Comparison;
use crate::{Budget, Policy, SchemaError};

type Outcome = Result<(), SchemaError>;

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Pair {
    reader: NodeId,
    writer: NodeId,
    /// Inside `not` the two schemas change roles.
    is_reversed: bool,
}

pub(super) fn problems(
    readers: &Graph,
    writers: &Graph,
    policy: Policy,
    budget: &mut Budget,
) -> Result<Vec<String>, SchemaError> {
    let root = Pair {
        reader: readers[readers.root].meaning,
        writer: writers[writers.root].meaning,
        is_reversed: false,
    };
    Comparison::run(root, budget, |Pair { reader, writer, is_reversed }, comparison| {
        let (readers, writers) = if is_reversed { (writers, readers) } else { (readers, writers) };
        Judge { readers, writers, is_reversed, policy, comparison }.nodes(reader, writer)
    })
}

/// What an object or an array allows beside the members that it lists.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Rest {
    Open,
    PartlyOpen(NodeId),
    Closed,
}

impl Rest {
    fn of(graph: &Graph, schema: Option<NodeId>) -> Self {
        schema.map_or(Self::Open, |id| match graph[graph[id].meaning].shape {
            Shape::Anything => Self::Open,
            Shape::Nothing => Self::Closed,
            _ => Self::PartlyOpen(id),
        })
    }
}

/// Judges one pair. The codes of its problems speak of a change from the writer to the reader.
struct Judge<'a, 'budget> {
    readers: &'a Graph,
    writers: &'a Graph,
    is_reversed: bool,
    policy: Policy,
    comparison: &'a mut Comparison<'budget, Pair>,
}

impl Judge<'_, '_> {
    fn pair(&self, reader: NodeId, writer: NodeId) -> Pair {
        Pair {
            reader: self.readers[reader].meaning,
            writer: self.writers[writer].meaning,
            is_reversed: self.is_reversed,
        }
    }

    fn holds(&mut self, reader: NodeId, writer: NodeId) -> Result<bool, SchemaError> {
        self.comparison.holds(self.pair(reader, writer))
    }

    fn require(&mut self, reader: NodeId, writer: NodeId, path: &[&str]) -> Outcome {
        self.comparison.require(self.pair(reader, writer), path)
    }

    fn problem(&mut self, code: &str, path: &[&str], description: &str) {
        self.comparison.problem(code, path, || description.to_owned());
    }

    fn pay_for(&mut self, text: &str) -> Outcome {
        self.comparison.budget.spend_on_bytes(text.len())
    }

    /// Compares a member that one side lists with what the other side says of all the rest.
    fn require_covered(&mut self, reader: NodeId, writer: NodeId, code: &str, path: &[&str]) -> Outcome {
        if !self.holds(reader, writer)? {
            self.problem(
                code,
                path,
                "one schema lists this, and it conflicts with what the other allows for unlisted entries",
            );
        }
        self.require(reader, writer, path)
    }

    fn nodes(&mut self, reader: NodeId, writer: NodeId) -> Outcome {
        let (read, written) = (&self.readers[reader], &self.writers[writer]);
        let is_same_type = match (&read.shape, &written.shape) {
            (Shape::Anything, _) | (_, Shape::Nothing) => true,
            (Shape::Combination(read), Shape::Combination(written)) => {
                return self.combinations(read, written);
            }
            (Shape::Enum(read), Shape::Enum(written)) => return self.enums(read, written),
            (Shape::Not(read), Shape::Not(written)) => return self.negations(*read, *written),
            (Shape::Typed { rules: read, .. }, Shape::Typed { rules: written, .. }) => {
                self.types(read, written)?
            }
            (Shape::Combination(read), _) if read.quantifier != Quantifier::All => {
                let pairs: Vec<_> =
                    read.branches.iter().map(|branch| self.pair(branch.node, writer)).collect();
                self.comparison.any_holds(pairs.into_iter())?
            }
            (_, Shape::Combination(written)) if written.quantifier == Quantifier::All => {
                let pairs: Vec<_> =
                    written.branches.iter().map(|branch| self.pair(reader, branch.node)).collect();
                self.comparison.any_holds(pairs.into_iter())?
            }
            (Shape::Unresolved(read), Shape::Unresolved(written)) => {
                self.pay_for(read).map(|()| read == written)?
            }
            (Shape::Conditional { .. }, Shape::Conditional { .. })
            | (Shape::Reference(_), Shape::Reference(_)) => true,
            _ => false,
        };
        if !(is_same_type || (read.is_connect_bytes && written.is_connect_bytes)) {
            self.comparison.problem("TYPE_CHANGED", &[], || {
                format!(
                    "the reader has {} where the writer has {}",
                    describe(&read.shape),
                    describe(&written.shape)
                )
            });
        }
        Ok(())
    }

    /// Compares the rules if they are for the same type, and says whether they are.
    fn types(&mut self, read: &TypeRules, written: &TypeRules) -> Result<bool, SchemaError> {
        match (read, written) {
            (TypeRules::Null, TypeRules::Null) | (TypeRules::Boolean, TypeRules::Boolean) => {}
            (TypeRules::Number(read), TypeRules::Number(written)) => self.numbers(read, written),
            (TypeRules::String(read), TypeRules::String(written)) => self.strings(read, written)?,
            (TypeRules::Array(read), TypeRules::Array(written)) => self.arrays(read, written)?,
            (TypeRules::Object(read), TypeRules::Object(written)) => self.objects(read, written)?,
            _ => return Ok(false),
        }
        Ok(true)
    }

    fn negations(&mut self, reader: NodeId, writer: NodeId) -> Outcome {
        let Pair { reader, writer, is_reversed } = self.pair(reader, writer);
        if !self.comparison.holds(Pair { reader: writer, writer: reader, is_reversed: !is_reversed })? {
            self.problem("NOT_TYPE_EXTENDED", &["not"], "the reader forbids more than the writer");
        }
        Ok(())
    }
}

fn describe(shape: &Shape) -> &'static str {
    match shape {
        Shape::Anything => "any value",
        Shape::Nothing => "no value",
        Shape::Typed { rules, .. } => rules.name(),
        Shape::Enum(_) => "a list of values",
        Shape::Not(_) => "a negation",
        Shape::Combination(combination) if combination.quantifier == Quantifier::All => {
            "several restrictions"
        }
        Shape::Combination(_) => "a choice of types",
        Shape::Conditional { .. } => "a condition",
        Shape::Reference(_) | Shape::Unresolved(_) => "a reference that cannot be resolved",
    }
}
