//! Kafka's ACLs know no subjects. So the subjects `T-key` and `T-value` have the rights of the topic `T`, and all others those of
//! `_schemas`.

use std::fmt;

use crate::subject::split;

/// An operation of Kafka's ACLs on a topic or on the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Right<'a> {
    /// See a subject, its versions and its settings.
    Describe(&'a str),
    /// Register and delete versions.
    Write(&'a str),
    /// Change the settings of a subject.
    AlterConfigs(&'a str),
    /// Change settings that concern other subjects too.
    AlterClusterConfigs,
}

impl fmt::Display for Right<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Describe(topic) => write!(f, "Describe on the topic '{topic}'"),
            Self::Write(topic) => write!(f, "Write on the topic '{topic}'"),
            Self::AlterConfigs(topic) => write!(f, "AlterConfigs on the topic '{topic}'"),
            Self::AlterClusterConfigs => f.write_str("AlterConfigs on the cluster"),
        }
    }
}

/// The topic whose ACLs count for a subject.
pub(crate) fn topic_of(subject: &str) -> &str {
    let name = split(subject).1;
    let topic = name.strip_suffix("-value").or_else(|| name.strip_suffix("-key"));
    topic.filter(|topic| !topic.is_empty()).unwrap_or("_schemas")
}

/// What it takes to change the settings of a scope.
pub(crate) fn to_configure(scope: &str) -> Right<'_> {
    if split(scope).1.is_empty() { Right::AlterClusterConfigs } else { Right::AlterConfigs(topic_of(scope)) }
}
