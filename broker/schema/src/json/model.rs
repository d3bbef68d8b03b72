//! A parsed schema: nodes in one list that refer to each other by position.
//!
//! Each node says one thing. A schema that says several, such as a `type` and an `enum`, becomes an `allOf`
//! of them, and a list of types becomes an `anyOf`. The rules of compatibility are defined on this form.

use std::ops::{Index, IndexMut};

use indexmap::{IndexMap, IndexSet};

use super::patterns::Patterns;
use super::values::{Number, ValueKey};

/// A position that [`Graph::add`] gave out.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(super) struct NodeId(usize);

#[derive(Debug, Default)]
pub(super) struct Graph {
    nodes: Vec<Node>,
    pub(super) root: NodeId,
    pub(super) patterns: Patterns,
    /// Why it would be refused as a new schema. In a stored one, a malformed keyword is ignored.
    pub(super) first_flaw: Option<String>,
}

impl Graph {
    pub(super) fn add(&mut self, shape: Shape) -> NodeId {
        self.nodes.push(Node { shape, ..Node::default() });
        NodeId(self.nodes.len() - 1)
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        (0..self.nodes.len()).map(NodeId)
    }
}

impl Index<NodeId> for Graph {
    type Output = Node;

    fn index(&self, id: NodeId) -> &Node {
        &self.nodes[id.0]
    }
}

impl IndexMut<NodeId> for Graph {
    fn index_mut(&mut self, id: NodeId) -> &mut Node {
        &mut self.nodes[id.0]
    }
}

#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) shape: Shape,
    /// Where references and combinations of a single branch lead in the end; else the node itself.
    pub(super) meaning: NodeId,
    pub(super) has_default: bool,
    /// Kafka Connect writes the same decimal as a string or as a number, and marks both as its bytes.
    pub(super) is_connect_bytes: bool,
    pub(super) unevaluated_properties: Option<NodeId>,
    pub(super) unevaluated_items: Option<NodeId>,
}

#[derive(Debug, Default)]
pub(super) enum Shape {
    #[default]
    Anything,
    Nothing,
    /// Rules for the values of one type. Without `type` in the schema, values of other types pass.
    Typed {
        rules: TypeRules,
        is_type_required: bool,
    },
    /// `enum` or `const`.
    Enum(Box<IndexSet<ValueKey>>),
    Not(NodeId),
    Combination(Combination),
    Conditional {
        condition: NodeId,
        then: Option<NodeId>,
        otherwise: Option<NodeId>,
    },
    Reference(NodeId),
    /// A reference that leads to no schema. Other registries fetch these from the network.
    Unresolved(String),
}

#[derive(Debug)]
pub(super) enum TypeRules {
    Null,
    Boolean,
    Number(Box<NumberRules>),
    String(Box<StringRules>),
    Array(Box<ArrayRules>),
    Object(Box<ObjectRules>),
}

impl TypeRules {
    pub(super) fn name(&self) -> &'static str {
        match self {
            Self::Null => "null",
            Self::Boolean => "boolean",
            Self::Number(rules) if rules.is_integer => "integer",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::Array(_) => "array",
            Self::Object(_) => "object",
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Quantifier {
    All,
    Any,
    One,
}

impl Quantifier {
    pub(super) fn keyword(self) -> &'static str {
        match self {
            Self::All => "allOf",
            Self::Any => "anyOf",
            Self::One => "oneOf",
        }
    }
}

#[derive(Debug)]
pub(super) struct Combination {
    pub(super) quantifier: Quantifier,
    /// Branches with the same text are here once.
    pub(super) branches: Vec<Branch>,
}

#[derive(Debug)]
pub(super) struct Branch {
    pub(super) node: NodeId,
    /// Alike for branches that probably belong together in two versions. Only speed depends on it.
    pub(super) fingerprint: u64,
    pub(super) is_repeated: bool,
}

/// A lower and an upper limit.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Limits<Limit> {
    pub(super) least: Option<Limit>,
    pub(super) most: Option<Limit>,
}

#[derive(Debug)]
pub(super) struct NumberRules {
    pub(super) is_integer: bool,
    pub(super) inclusive: Limits<Number>,
    pub(super) exclusive: Limits<Number>,
    pub(super) multiple_of: Option<Number>,
}

#[derive(Debug)]
pub(super) struct StringRules {
    pub(super) length: Limits<usize>,
    pub(super) pattern: Option<String>,
}

#[derive(Debug)]
pub(super) struct ArrayRules {
    /// The schemas of the first items, one for each.
    pub(super) prefix: Vec<NodeId>,
    /// The schema of all items after those.
    pub(super) rest: Option<NodeId>,
    pub(super) unevaluated: Option<NodeId>,
    pub(super) length: Limits<usize>,
    pub(super) is_unique: bool,
    pub(super) contains: Option<NodeId>,
    pub(super) contained: Limits<usize>,
}

#[derive(Debug, Default)]
pub(super) struct ObjectRules {
    pub(super) properties: IndexMap<String, NodeId>,
    pub(super) pattern_properties: Vec<(String, NodeId)>,
    pub(super) additional: Option<NodeId>,
    pub(super) unevaluated: Option<NodeId>,
    pub(super) names: Option<NodeId>,
    pub(super) required: IndexSet<String>,
    pub(super) size: Limits<usize>,
    pub(super) dependent_names: IndexMap<String, IndexSet<String>>,
    pub(super) dependent_schemas: IndexMap<String, NodeId>,
}
