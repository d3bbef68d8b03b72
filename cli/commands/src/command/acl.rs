//! `ottla acl list|add|remove`: the rules of who may do what.

use clap::{Args, Subcommand};
use ottla_proto::admin::{Acl as Rule, AclFilter};
use serde::Serialize;

use crate::admin::Admin;
use crate::confirm::confirm;
use crate::failure::Failure;
use crate::output::{self, counted};
use crate::profile::Session;

/// The name of the one cluster resource.
const CLUSTER_NAME: &str = "kafka-cluster";

/// What can be done with rules.
#[derive(Debug, Subcommand)]
pub(crate) enum Acl {
    /// List ACLs
    List(List),
    /// Allow or deny an operation
    Add(Add),
    /// Remove ACLs
    Remove(Remove),
}

/// What a rule is about.
#[derive(Debug, Args)]
#[group(multiple = false)]
#[command(next_help_heading = "Resource")]
pub(crate) struct Resource {
    /// Topic; * means every topic
    #[arg(long, value_name = "NAME")]
    topic: Option<String>,
    /// Group of any type; * means every group
    #[arg(long, value_name = "NAME")]
    group: Option<String>,
    /// The cluster
    #[arg(long)]
    cluster: bool,
    /// Transactional ID; * means every ID
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// Delegation token
    #[arg(long, value_name = "ID")]
    delegation_token: Option<String>,
    /// User whose delegation tokens others may create or view
    #[arg(long, value_name = "TYPE:NAME")]
    user: Option<String>,
}

impl Resource {
    fn resource(&self) -> Option<(&'static str, &str)> {
        let named = [
            ("topic", &self.topic),
            ("group", &self.group),
            ("transactional-id", &self.transactional_id),
            ("delegation-token", &self.delegation_token),
            ("user", &self.user),
        ];
        let named = named.into_iter().find_map(|(kind, name)| Some((kind, name.as_deref()?)));
        named.or_else(|| self.cluster.then_some(("cluster", CLUSTER_NAME)))
    }
}

/// Which rules.
#[derive(Debug, Args)]
pub(crate) struct Which {
    #[command(flatten)]
    resource: Resource,
    /// How to compare names: literal, prefixed or match (finds every ACL that applies to the name)
    #[arg(long, value_name = "PATTERN")]
    pattern: Option<String>,
    /// Match only ACLs for this principal
    #[arg(long, value_name = "TYPE:NAME")]
    principal: Option<String>,
    /// Match only ACLs for this host, written exactly as in the ACL
    #[arg(long, value_name = "HOST")]
    host: Option<String>,
    /// Match only ACLs for this operation
    #[arg(long, value_name = "OPERATION")]
    operation: Option<String>,
    /// Match only ACLs that deny an operation
    #[arg(long)]
    deny: bool,
}

impl Which {
    fn filter(&self) -> AclFilter {
        let resource = self.resource.resource();
        AclFilter {
            resource_type: resource.map(|(kind, _)| kind.to_owned()),
            resource_name: resource.map(|(_, name)| name.to_owned()),
            pattern: self.pattern.clone(),
            principal: self.principal.clone(),
            host: self.host.clone(),
            operation: self.operation.clone(),
            permission: self.deny.then(|| "deny".to_owned()),
        }
    }
}

/// The arguments.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  ottla acl list\n  ottla acl list --topic orders --pattern match")]
pub(crate) struct List {
    #[command(flatten)]
    which: Which,
}

/// The arguments.
#[derive(Debug, Args)]
#[command(after_help = "Examples:
  ottla acl add --principal User:alice --topic orders --operation read,write
  ottla acl add --principal User:alice --group shop- --prefixed --operation read
  ottla acl add --principal User:bob --host 10.0.0.0/8 --topic orders --operation read
  ottla acl add --principal 'User:*' --host 10.0.0.7 --deny --cluster --operation all")]
pub(crate) struct Add {
    #[command(flatten)]
    resource: Resource,
    /// User that the ACL applies to; User:* means everyone
    #[arg(long, required = true, value_name = "TYPE:NAME")]
    principal: Vec<String>,
    /// Address that the user connects from, or a range such as 10.0.0.0/8; * means any address
    #[arg(long, value_name = "HOST", default_value = "*", hide_default_value = true)]
    host: Vec<String>,
    /// Operation: all, read, write, create, delete, alter, describe, alter-configs, describe-configs, …
    #[arg(long, required = true, value_delimiter = ',', value_name = "OPERATION[,…]")]
    operation: Vec<String>,
    /// Apply the ACL to every name that starts with the given one
    #[arg(long)]
    prefixed: bool,
    /// Deny the operation, even if another ACL allows it
    #[arg(long)]
    deny: bool,
}

/// The arguments.
#[derive(Debug, Args)]
#[command(after_help = "Example:\n  ottla acl remove --principal User:alice --topic orders --yes")]
pub(crate) struct Remove {
    #[command(flatten)]
    which: Which,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

#[derive(Debug, Serialize)]
struct Document {
    acls: Vec<Shown>,
}

#[derive(Debug, Serialize)]
struct Shown {
    resource_type: String,
    resource_name: String,
    pattern: String,
    principal: String,
    host: String,
    operation: String,
    permission: String,
    /// Why the ACL never applies; absent if it can.
    #[serde(skip_serializing_if = "String::is_empty")]
    mistake: String,
}

impl From<Rule> for Shown {
    fn from(rule: Rule) -> Self {
        Self {
            resource_type: rule.resource_type,
            resource_name: rule.resource_name,
            pattern: rule.pattern,
            principal: rule.principal,
            host: rule.host,
            operation: rule.operation,
            permission: rule.permission,
            mistake: rule.mistake,
        }
    }
}

fn document(rules: Vec<Rule>) -> Document {
    Document { acls: rules.into_iter().map(Shown::from).collect() }
}

fn table(document: &Document) -> String {
    let row = |acl: &Shown| {
        vec![
            acl.principal.clone(),
            acl.host.clone(),
            acl.permission.clone(),
            acl.operation.clone(),
            acl.resource_type.clone(),
            acl.resource_name.clone(),
            acl.pattern.clone(),
        ]
    };
    let headings = ["PRINCIPAL", "HOST", "RULE", "OPERATION", "RESOURCE", "NAME", "PATTERN"];
    let mistaken = document.acls.iter().filter(|acl| !acl.mistake.is_empty());
    let notes = mistaken.map(|acl| {
        let note = format!("The ACL for {} never applies: {}", acl.principal, acl.mistake);
        output::visible(&note, |_| false).into_owned()
    });
    output::table(&headings, document.acls.iter().map(row)) + &output::lines(notes)
}

impl Acl {
    pub(crate) async fn run(&self, session: &Session) -> anyhow::Result<()> {
        match self {
            Self::List(list) => {
                let rules = Admin::connect(session).await?.list_acls(list.which.filter()).await?;
                session.output.show(&document(rules), table)
            }
            Self::Add(add) => {
                let rules = add.rules()?;
                Admin::connect(session).await?.create_acls(rules.clone()).await?;
                let sentence =
                    |document: &Document| format!("{} added", counted(document.acls.len(), "rule"));
                session.output.done(&document(rules), sentence)
            }
            Self::Remove(remove) => {
                let filter = remove.filter()?;
                if !remove.yes {
                    confirm("remove these ACLs?")?;
                }
                let gone = Admin::connect(session).await?.delete_acls(filter).await?;
                let sentence =
                    |document: &Document| format!("{} removed", counted(document.acls.len(), "rule"));
                session.output.done(&document(gone), sentence)
            }
        }
    }
}

impl Remove {
    /// Without a choice it would mean every ACL, which nobody types by intention.
    fn filter(&self) -> Result<AclFilter, Failure> {
        let filter = self.which.filter();
        if filter.is_everything() {
            let hint = "add --principal, --host, --operation, --deny, or a resource such as --topic";
            return Err(Failure::usage("this would remove all ACLs").hint(hint));
        }
        Ok(filter)
    }
}

impl Add {
    /// One rule for each principal, host and operation.
    fn rules(&self) -> Result<Vec<Rule>, Failure> {
        let Some((kind, name)) = self.resource.resource() else {
            return Err(Failure::usage("no resource specified").hint(
                "add one of --topic, --group, --cluster, --transactional-id, --delegation-token, --user",
            ));
        };
        let mut rules = Vec::new();
        for principal in &self.principal {
            for host in &self.host {
                for operation in &self.operation {
                    rules.push(Rule {
                        resource_type: kind.to_owned(),
                        resource_name: name.to_owned(),
                        pattern: if self.prefixed { "prefixed" } else { "literal" }.to_owned(),
                        principal: principal.clone(),
                        host: host.clone(),
                        operation: operation.clone(),
                        permission: if self.deny { "deny" } else { "allow" }.to_owned(),
                        mistake: String::new(),
                    });
                }
            }
        }
        Ok(rules)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        remove: Remove,
    }

    #[test]
    fn acls_that_never_apply_are_pointed_out() {
        let rule = |principal: &str, mistake: &str| Rule {
            principal: principal.to_owned(),
            mistake: mistake.to_owned(),
            ..Default::default()
        };
        let text = table(&document(vec![rule("User:a", ""), rule("user:b", "no such type")]));
        assert!(text.ends_with("\nThe ACL for user:b never applies: no such type\n"), "{text}");
        assert_eq!(text.matches("never applies").count(), 1);
    }

    #[test]
    fn whoever_names_nothing_removes_nothing() {
        let filter = |line: &[&str]| Line::parse_from([&["remove"], line].concat()).remove.filter();
        assert!(filter(&["--yes"]).is_err());
        assert!(filter(&["--yes", "--pattern", "match"]).is_err());
        for line in [&["--deny"][..], &["--cluster"], &["--principal", "User:a"], &["--topic", "t"]] {
            assert!(filter(line).is_ok(), "{line:?}");
        }
    }
}
