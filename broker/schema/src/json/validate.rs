//! Whether a value fits a schema.

use std::collections::HashSet;

use serde_json::{Map, Value};

use super::model::{
    ArrayRules, Combination, Graph, Limits, Node, NodeId, NumberRules, ObjectRules, Quantifier, Shape,
    StringRules, TypeRules,
};
use super::values::{Number, ValueKey};
use crate::error::excerpt;
use crate::{Budget, SchemaError};

/// How many schemas may apply within each other. It ends references that lead in a circle.
const MAX_NESTED_SCHEMAS: usize = 300;

type Outcome = Result<(), SchemaError>;

pub(super) fn validate(graph: &Graph, value: &Value, budget: &mut Budget) -> Outcome {
    Validator { graph, budget, depth: 0, evaluated: Vec::new() }.check(graph.root, value)
}

fn ensure(holds: bool, complain: impl FnOnce() -> String) -> Outcome {
    if holds { Ok(()) } else { Err(SchemaError::Mismatch(complain())) }
}

struct Validator<'a> {
    graph: &'a Graph,
    budget: &'a mut Budget,
    depth: usize,
    /// The positions of the items or properties that some schema has accepted, for the `unevaluated`
    /// keywords. It is a stack: what a schema added is dropped when it fails or its value is left.
    evaluated: Vec<usize>,
}

impl Validator<'_> {
    fn check(&mut self, id: NodeId, value: &Value) -> Outcome {
        self.budget.spend(2)?;
        if self.depth == MAX_NESTED_SCHEMAS {
            return Err(SchemaError::TooComplex(format!(
                "more than {MAX_NESTED_SCHEMAS} schemas are nested: are the references circular?"
            )));
        }
        let (node, start) = (&self.graph[id], self.evaluated.len());
        self.depth += 1;
        let outcome = self.shape(&node.shape, value).and_then(|()| self.unevaluated(node, value, start));
        self.depth -= 1;
        outcome.inspect_err(|_| self.evaluated.truncate(start))
    }

    fn fits(&mut self, id: NodeId, value: &Value) -> Result<bool, SchemaError> {
        let outcome = self.check(id, value);
        self.budget.settle_attempt(outcome)
    }

    /// Checks the item, or the property with a `name`, that has this position in the current value.
    fn member(&mut self, id: NodeId, value: &Value, position: usize, name: Option<&str>) -> Outcome {
        let start = self.evaluated.len();
        self.check(id, value).map_err(|error| error.inside(name.unwrap_or(&position.to_string())))?;
        self.evaluated.truncate(start);
        self.evaluated.push(position);
        Ok(())
    }

    fn shape(&mut self, shape: &Shape, value: &Value) -> Outcome {
        match shape {
            Shape::Anything => Ok(()),
            Shape::Nothing => Err(SchemaError::Mismatch("the schema does not allow a value here".into())),
            Shape::Typed { rules, is_type_required } => match (rules, value) {
                (TypeRules::Null, Value::Null) | (TypeRules::Boolean, Value::Bool(_)) => Ok(()),
                (TypeRules::Number(rules), Value::Number(given)) => number(rules, given.into()),
                (TypeRules::String(rules), Value::String(text)) => self.string(rules, text),
                (TypeRules::Array(rules), Value::Array(items)) => self.array(rules, items),
                (TypeRules::Object(rules), Value::Object(members)) => self.object(rules, members, value),
                _ => ensure(!is_type_required, || format!("expected a value of type {}", rules.name())),
            },
            Shape::Enum(allowed) => ensure(allowed.contains(&ValueKey::new(value, self.budget)?), || {
                "expected one of the values that the schema lists".into()
            }),
            Shape::Not(inner) => {
                ensure(!self.fits(*inner, value)?, || "the value matches what \"not\" forbids".into())
            }
            Shape::Combination(combination) => self.combination(combination, value),
            Shape::Conditional { condition, then, otherwise } => {
                let consequence = if self.fits(*condition, value)? { then } else { otherwise };
                consequence.map_or(Ok(()), |id| self.check(id, value))
            }
            Shape::Reference(target) => self.check(*target, value),
            Shape::Unresolved(reference) => Err(SchemaError::Invalid(format!(
                "cannot check the value: '{}' is not among the schema's references",
                excerpt(reference)
            ))),
        }
    }

    fn combination(&mut self, combination: &Combination, value: &Value) -> Outcome {
        let Combination { quantifier, branches } = combination;
        if *quantifier == Quantifier::All {
            return branches.iter().try_for_each(|branch| self.check(branch.node, value));
        }
        let mut fitting = 0;
        for branch in branches {
            if self.fits(branch.node, value)? {
                fitting += 1 + usize::from(branch.is_repeated);
                // In an array or an object, further branches may evaluate further members.
                if *quantifier == Quantifier::Any && !value.is_array() && !value.is_object() {
                    break;
                }
            }
        }
        ensure(fitting > 0, || "the value matches none of the alternatives".into())?;
        ensure(fitting == 1 || *quantifier == Quantifier::Any, || {
            "the value matches several branches of \"oneOf\"".into()
        })
    }

    fn string(&mut self, rules: &StringRules, text: &str) -> Outcome {
        self.budget.spend_on_bytes(text.len())?;
        count(rules.length, text.chars().count(), "characters")?;
        let Some(pattern) = &rules.pattern else { return Ok(()) };
        ensure(self.graph.patterns.is_found(pattern, text, self.budget)?, || {
            format!("expected a string that matches '{}'", excerpt(pattern))
        })
    }

    fn array(&mut self, rules: &ArrayRules, items: &[Value]) -> Outcome {
        count(rules.length, items.len(), "items")?;
        let schemas = rules.prefix.iter().chain(rules.rest.iter().cycle());
        for (position, (item, schema)) in items.iter().zip(schemas).enumerate() {
            self.member(*schema, item, position, None)?;
        }
        if let Some(wanted) = rules.contains {
            let mut found = 0;
            for (position, item) in items.iter().enumerate() {
                let outcome = self.member(wanted, item, position, None);
                found += usize::from(self.budget.settle_attempt(outcome)?);
            }
            count(rules.contained, found, "items that match \"contains\"")?;
        }
        if rules.is_unique {
            let distinct: HashSet<_> =
                items.iter().map(|item| ValueKey::new(item, self.budget)).collect::<Result<_, _>>()?;
            ensure(distinct.len() == items.len(), || "expected all items to be unique".into())?;
        }
        Ok(())
    }

    fn object(&mut self, rules: &ObjectRules, members: &Map<String, Value>, whole: &Value) -> Outcome {
        count(rules.size, members.len(), "properties")?;
        self.all_present(&rules.required, members)?;
        for (position, (name, value)) in members.iter().enumerate() {
            self.budget.spend_on_bytes(name.len())?;
            self.property(rules, name, value, position)?;
            self.all_present(rules.dependent_names.get(name).into_iter().flatten(), members)?;
            if let Some(dependency) = rules.dependent_schemas.get(name) {
                self.check(*dependency, whole)?;
            }
            if let Some(names) = rules.names {
                self.check(names, &name.as_str().into()).map_err(|error| error.inside(name))?;
            }
        }
        Ok(())
    }

    fn all_present<'n>(
        &mut self,
        names: impl IntoIterator<Item = &'n String>,
        members: &Map<String, Value>,
    ) -> Outcome {
        names.into_iter().try_for_each(|name| {
            self.budget.spend_on_bytes(name.len())?;
            ensure(members.contains_key(name), || {
                format!("the required property '{}' is missing", excerpt(name))
            })
        })
    }

    fn property(&mut self, rules: &ObjectRules, name: &str, value: &Value, position: usize) -> Outcome {
        let mut fallback = rules.additional;
        for (pattern, schema) in &rules.pattern_properties {
            if self.graph.patterns.is_found(pattern, name, self.budget)? {
                fallback = None;
                self.member(*schema, value, position, Some(name))?;
            }
        }
        let Some(schema) = rules.properties.get(name).copied().or(fallback) else { return Ok(()) };
        self.member(schema, value, position, Some(name))
    }

    /// Checks the members of `value` that nothing has evaluated since `start`.
    fn unevaluated(&mut self, node: &Node, value: &Value, start: usize) -> Outcome {
        let (schema, members): (_, Vec<_>) =
            match (value, node.unevaluated_items, node.unevaluated_properties) {
                (Value::Array(items), Some(schema), _) => {
                    (schema, items.iter().map(|item| (None, item)).collect())
                }
                (Value::Object(members), _, Some(schema)) => {
                    (schema, members.iter().map(|(name, member)| (Some(name.as_str()), member)).collect())
                }
                _ => return Ok(()),
            };
        self.budget.spend(members.len() + self.evaluated.len() - start)?;
        let evaluated: HashSet<_> = self.evaluated.iter().skip(start).copied().collect();
        for (position, (name, member)) in members.into_iter().enumerate() {
            if !evaluated.contains(&position) {
                self.member(schema, member, position, name)?;
            }
        }
        Ok(())
    }
}

fn count(limits: Limits<usize>, count: usize, things: &str) -> Outcome {
    let (least, most) = (limits.least.unwrap_or(0), limits.most.unwrap_or(usize::MAX));
    ensure(count >= least, || format!("expected at least {least} {things}"))?;
    ensure(count <= most, || format!("expected at most {most} {things}"))
}

fn number(rules: &NumberRules, given: Number) -> Outcome {
    let expect = |words: &str, limit: Option<Number>, holds: fn(&Number, &Number) -> bool| {
        limit.map_or(Ok(()), |limit| ensure(holds(&given, &limit), || format!("expected {words} {limit}")))
    };
    ensure(given.is_integer() || !rules.is_integer, || "expected a value of type integer".into())?;
    expect("at least", rules.inclusive.least, Number::ge)?;
    expect("at most", rules.inclusive.most, Number::le)?;
    expect("more than", rules.exclusive.least, Number::gt)?;
    expect("less than", rules.exclusive.most, Number::lt)?;
    expect("a multiple of", rules.multiple_of, |given, divisor| given.is_multiple_of(*divisor))
}
