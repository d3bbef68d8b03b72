//! What has to be done so that a cluster becomes what is wanted: pure, so that every case is a test.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::config::{ConfigKind, definition};

use super::document::Scope;
use super::schemas;
use super::state::{Configs, Entity, Owner, Rule, State, Topic, User};
use crate::failure::Failure;

/// One step. Steps are in the order in which they are made: what is needed by others first, deletions last.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Change {
    SetUser { name: String, user: User, is_new: bool },
    CreateTopic { name: String, topic: Topic },
    AddPartitions { name: String, from: i32, to: i32 },
    AlterConfigs { of: Configured, change: BTreeMap<String, Setting> },
    AlterQuota { entity: Entity, is_new: bool, change: BTreeMap<String, (Option<f64>, Option<f64>)> },
    AddRule(Rule),
    Schema(schemas::plan::Step),
    RemoveRule(Rule),
    RemoveUser { name: String, mechanisms: Vec<String> },
    DeleteTopic { name: String },
}

/// Whose settings change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Configured {
    Topic(String),
    Other(Owner),
}

/// One setting: what it was (`None`: its default) and what it becomes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Setting {
    pub(super) before: Option<String>,
    pub(super) after: Option<String>,
    pub(super) is_secret: bool,
}

/// What a step is, for the sums and for scripts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    Change,
    Delete,
}

impl Change {
    /// The step, if it is one for the schema registry.
    pub(super) fn of_schemas(&self) -> Option<&schemas::plan::Step> {
        if let Self::Schema(step) = self { Some(step) } else { None }
    }

    /// Which kind of step it is.
    pub(super) fn action(&self) -> Action {
        match self {
            Self::CreateTopic { .. } | Self::AddRule(_) => Action::Create,
            Self::SetUser { is_new, .. } | Self::AlterQuota { is_new, .. } => {
                if *is_new {
                    Action::Create
                } else {
                    Action::Change
                }
            }
            Self::AddPartitions { .. } | Self::AlterConfigs { .. } => Action::Change,
            Self::RemoveRule(_) | Self::RemoveUser { .. } | Self::DeleteTopic { .. } => Action::Delete,
            Self::Schema(step) => step.action(),
        }
    }

    fn order(&self) -> u8 {
        match self {
            Self::SetUser { .. } => 0,
            Self::CreateTopic { .. } => 1,
            // Settings can be taken back, partitions cannot: so first what may still be refused.
            Self::AlterConfigs { .. } => 2,
            Self::AddPartitions { .. } => 3,
            Self::AlterQuota { .. } => 4,
            Self::AddRule(_) => 5,
            // They keep their own order.
            Self::Schema(_) => 6,
            Self::RemoveRule(_) => 7,
            Self::RemoveUser { .. } => 8,
            Self::DeleteTopic { .. } => 9,
        }
    }
}

/// What is to be done, and what cannot be.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Plan {
    pub(super) changes: Vec<Change>,
    /// Left out: the documents do not say enough, or the cluster has no place for it yet. All else is done.
    pub(super) missing: Vec<Failure>,
}

/// Compares. `delete`: in the sections that `wanted` has, what it does not name goes.
pub(super) fn plan(wanted: &State, current: &State, delete: bool) -> Result<Plan, Vec<Failure>> {
    let missing = current.homeless.clone();
    let mut planner = Planner { delete, changes: Vec::new(), missing, failures: Vec::new() };
    if let Some(topics) = &wanted.topics {
        planner.topics(topics, &current.topics.clone().unwrap_or_default());
    }
    if let Some(configs) = &wanted.configs {
        planner.owners(configs, &current.configs.clone().unwrap_or_default());
    }
    if let Some(users) = &wanted.users {
        planner.users(users, &current.users.clone().unwrap_or_default());
    }
    if let Some(quotas) = &wanted.quotas {
        planner.quotas(quotas, &current.quotas.clone().unwrap_or_default());
    }
    // Where no authorizer is configured there are none to compare with.
    if let (Some(rules), Some(there)) = (&wanted.acls, &current.acls) {
        planner.rules(rules, there);
    }
    if let (Some(subjects), Some(there)) = (&wanted.schemas, &current.schemas) {
        match schemas::plan::plan(subjects, there, delete) {
            Ok(steps) => planner.changes.extend(steps.into_iter().map(Change::Schema)),
            Err(failures) => planner.failures.extend(failures),
        }
    }
    let Planner { mut changes, missing, failures, .. } = planner;
    changes.sort_by_key(Change::order);
    if failures.is_empty() { Ok(Plan { changes, missing }) } else { Err(failures) }
}

struct Planner {
    delete: bool,
    changes: Vec<Change>,
    missing: Vec<Failure>,
    failures: Vec<Failure>,
}

impl Planner {
    fn topics(&mut self, wanted: &BTreeMap<String, Topic>, current: &BTreeMap<String, Topic>) {
        for (name, topic) in wanted {
            match current.get(name) {
                None => {
                    let configs = topic.configs.iter().filter(|(_, value)| value.is_some());
                    let configs = configs.map(|(key, value)| (key.clone(), value.clone())).collect();
                    let topic = Topic { configs, ..topic.clone() };
                    self.changes.push(Change::CreateTopic { name: name.clone(), topic });
                }
                Some(there) => {
                    self.size(name, topic, there);
                    let of = Configured::Topic(name.clone());
                    self.configs(of, &topic.configs, &there.configs);
                }
            }
        }
        if self.delete {
            let gone = current.iter().filter(|(name, topic)| !topic.internal && !wanted.contains_key(*name));
            let delete = gone.map(|(name, _)| Change::DeleteTopic { name: name.clone() });
            self.changes.extend(delete);
        }
    }

    fn size(&mut self, name: &str, wanted: &Topic, there: &Topic) {
        let (from, to) = (there.partitions.unwrap_or(0), wanted.partitions.or(there.partitions).unwrap_or(0));
        if to > from {
            self.changes.push(Change::AddPartitions { name: name.to_owned(), from, to });
        } else if to < from {
            let failure =
                Failure::new(format!("topic {name} has {from} partitions, but the file asks for {to}"));
            self.failures.push(failure.hint("you can add partitions but not remove them"));
        }
        if let (Some(wanted), Some(there)) = (wanted.replication_factor, there.replication_factor)
            && wanted != there
        {
            let failure = Failure::new(format!(
                "topic {name} has replication factor {there}, but the file asks for {wanted}"
            ));
            self.failures.push(failure.hint(format!(
                "to change the replication factor, run 'ottla partition move {name} --to …' with more or \
                 fewer brokers"
            )));
        }
    }

    fn owners(&mut self, wanted: &BTreeMap<Owner, Configs>, current: &BTreeMap<Owner, Configs>) {
        let nothing = Configs::new();
        // What was not read has no place.
        for (owner, configs) in wanted.iter().filter(|(owner, _)| current.contains_key(owner)) {
            let there = current.get(owner).unwrap_or(&nothing);
            self.configs(Configured::Other(owner.clone()), configs, there);
        }
        if self.delete {
            for (owner, there) in current.iter().filter(|(owner, _)| !wanted.contains_key(owner)) {
                self.configs(Configured::Other(owner.clone()), &nothing, there);
            }
        }
    }

    fn configs(&mut self, of: Configured, wanted: &Configs, there: &Configs) {
        let mut change = BTreeMap::new();
        for (name, after) in wanted {
            let is_secret = is_secret(&of, name);
            let before = there.get(name);
            let differs = match (before, after) {
                // What a secret is cannot be seen: that there is one is enough.
                (Some(None), Some(_)) => false,
                (Some(before), after) => before != after || after.is_none(),
                (None, after) => after.is_some(),
            };
            if differs {
                let before = before.cloned().flatten();
                change.insert(name.clone(), Setting { before, after: after.clone(), is_secret });
            }
        }
        if self.delete {
            for (name, before) in there.iter().filter(|(name, _)| !wanted.contains_key(*name)) {
                let is_secret = before.is_none();
                change.insert(name.clone(), Setting { before: before.clone(), after: None, is_secret });
            }
        }
        if !change.is_empty() {
            self.changes.push(Change::AlterConfigs { of, change });
        }
    }

    fn users(&mut self, wanted: &BTreeMap<String, User>, current: &BTreeMap<String, User>) {
        for (name, user) in wanted {
            let there = current.get(name);
            let can_be_set = user.password.is_some() || !user.keys.is_empty();
            let lacks = |mechanism: &String, iterations: &u32| {
                let Some(known) = there.and_then(|there| there.mechanisms.get(mechanism)) else {
                    return true;
                };
                let keys = there.and_then(|there| there.keys.get(mechanism));
                // Without a password the rounds could not be made others either.
                can_be_set && known != iterations
                    || keys.is_some() && user.keys.get(mechanism).is_some_and(|wanted| keys != Some(wanted))
            };
            let mut change = user.clone();
            change.mechanisms.retain(|mechanism, iterations| lacks(mechanism, iterations));
            change.keys.retain(|mechanism, _| change.mechanisms.contains_key(mechanism));
            if !change.mechanisms.is_empty() && can_be_set {
                let is_new = there.is_none();
                self.changes.push(Change::SetUser { name: name.clone(), user: change, is_new });
            } else if !change.mechanisms.is_empty() {
                let names: Vec<&str> = change.mechanisms.keys().map(String::as_str).collect();
                let text = format!(
                    "user {name} cannot authenticate with {}: the file does not contain a password",
                    names.join(", ")
                );
                self.missing.push(Failure::new(text).hint(
                    "add password_file or password_env, or export the credentials from the old cluster: 'ottla apply --export --with-keys'",
                ));
            }
            let beyond = there.into_iter().flat_map(|there| there.mechanisms.keys());
            let beyond: Vec<String> =
                beyond.filter(|mechanism| !user.mechanisms.contains_key(*mechanism)).cloned().collect();
            if self.delete && !beyond.is_empty() {
                self.changes.push(Change::RemoveUser { name: name.clone(), mechanisms: beyond });
            }
        }
        if self.delete {
            for (name, user) in current.iter().filter(|(name, _)| !wanted.contains_key(*name)) {
                let mechanisms = user.mechanisms.keys().cloned().collect();
                self.changes.push(Change::RemoveUser { name: name.clone(), mechanisms });
            }
        }
    }

    fn quotas(
        &mut self,
        wanted: &BTreeMap<Entity, BTreeMap<String, Option<f64>>>,
        current: &BTreeMap<Entity, BTreeMap<String, Option<f64>>>,
    ) {
        let nothing = BTreeMap::new();
        let unnamed = current.keys().filter(|entity| self.delete && !wanted.contains_key(*entity));
        for entity in wanted.keys().chain(unnamed) {
            let there = current.get(entity).unwrap_or(&nothing);
            let limits = wanted.get(entity).unwrap_or(&nothing);
            let mut change = BTreeMap::new();
            for (key, after) in limits {
                let before = there.get(key).copied().flatten();
                if before != *after {
                    change.insert(key.clone(), (before, *after));
                }
            }
            if self.delete {
                for (key, before) in there.iter().filter(|(key, _)| !limits.contains_key(*key)) {
                    change.insert(key.clone(), (*before, None));
                }
            }
            if !change.is_empty() {
                let (entity, is_new) = (entity.clone(), there.is_empty());
                self.changes.push(Change::AlterQuota { entity, is_new, change });
            }
        }
    }

    fn rules(&mut self, wanted: &BTreeSet<Rule>, current: &BTreeSet<Rule>) {
        self.changes.extend(wanted.difference(current).cloned().map(Change::AddRule));
        if self.delete {
            self.changes.extend(current.difference(wanted).cloned().map(Change::RemoveRule));
        }
    }
}

fn is_secret(of: &Configured, name: &str) -> bool {
    let kind = match of {
        Configured::Topic(_) => ConfigKind::Topic,
        Configured::Other(owner) => match owner.scope {
            Scope::Cluster | Scope::Broker => ConfigKind::Broker,
            Scope::Group => ConfigKind::Group,
            Scope::ClientMetrics => ConfigKind::ClientMetrics,
        },
    };
    definition(kind, name).is_none_or(|found| found.sensitive)
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
