//! A client of the schema registry. Its requests go through the admin plane, so they need no other address or login.

pub(crate) mod decoder;
pub(crate) mod encoder;
mod references;
pub(crate) mod shapes;

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_proto::admin::CallRegistryRequest;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use self::shapes::{Definition, Level, Verdict, Version};
use crate::admin::Admin;
use crate::failure::Failure;
use crate::profile::Session;

/// Questions that are under way at the same time.
const AT_ONCE: usize = 8;
/// Versions that one request asks for.
const PAGE_SIZE: usize = 1_000;
/// The same, if the registry finds the answer too large.
const SMALL_PAGE_SIZE: usize = 16;

/// Why a request did not work.
#[derive(Debug)]
pub(crate) enum RegistryError {
    /// The node is of a version without a registry.
    Unsupported,
    /// The node is only a controller, or its broker has not started.
    NoBroker,
    /// With the registry's code, whose first three digits are an HTTP status.
    Refused { code: u32, message: String },
    /// The registry did not answer.
    Failed(Failure),
}

impl RegistryError {
    fn is_not_found(&self) -> bool {
        matches!(self, Self::Refused { code: 40400..=40499, .. })
    }
}

impl From<RegistryError> for Failure {
    fn from(error: RegistryError) -> Self {
        match error {
            RegistryError::Unsupported => {
                Self::new("this node has no schema registry").hint("upgrade the cluster")
            }
            RegistryError::NoBroker => Self::new("cannot reach a broker, and only brokers serve schemas")
                .hint("run 'ottla cluster status', or specify a broker's gRPC address with --server"),
            RegistryError::Refused { code, message } => Self::new(message).hint(match code {
                40301 => "a super user can add an ACL with 'ottla acl add'",
                40401 | 40402 => "'ottla schema list' shows the existing subjects and their versions",
                40404 | 40406 => "add --permanent to remove it completely",
                40405 | 40407 => "delete it without --permanent first",
                40901 => "change the schema, or choose another level with 'ottla schema compatibility'",
                42206 => "first delete the schemas that refer to it",
                _ => "",
            }),
            RegistryError::Failed(failure) => failure,
        }
    }
}

/// A name as a part of a path or query.
pub(crate) fn escaped(name: &str) -> String {
    // Usual names stay as they are, so that one can search the audit log for them.
    const RESERVED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');
    utf8_percent_encode(name, RESERVED).to_string()
}

/// The path of `config` or `mode`, for a subject or for the whole registry.
pub(crate) fn setting_path(kind: &str, subject: Option<&str>) -> String {
    subject.map_or_else(|| format!("/{kind}"), |subject| format!("/{kind}/{}", escaped(subject)))
}

/// The path of a version; `None` is the latest.
pub(crate) fn version_path(subject: &str, version: Option<i32>) -> String {
    let version = version.map_or_else(|| "latest".to_owned(), |version| version.to_string());
    format!("/subjects/{}/versions/{version}", escaped(subject))
}

/// The answers to many questions, in their order.
pub(crate) async fn gather<T>(
    questions: impl IntoIterator<Item = impl Future<Output = Result<T, Failure>>>,
) -> Result<Vec<T>, Failure> {
    stream::iter(questions).buffered(AT_ONCE).try_collect().await
}

fn unless_missing<T>(result: Result<T, RegistryError>) -> Result<Option<T>, Failure> {
    match result {
        Err(error) if error.is_not_found() => Ok(None),
        other => Ok(Some(other?)),
    }
}

/// A node that serves the registry.
#[derive(Debug)]
pub(crate) struct Registry {
    admin: Admin,
}

impl Registry {
    /// Connects to the session's server or, if that is no broker, to one of the cluster's brokers.
    pub(crate) async fn connect(session: &Session) -> Result<Self, Failure> {
        Ok(Self::find(&mut Admin::connect(session).await?, session).await?)
    }

    /// As [`Self::connect`], beginning with a node that is connected already.
    pub(crate) async fn find(admin: &mut Admin, session: &Session) -> Result<Self, RegistryError> {
        let mut error = match Self::at(admin.clone()).await {
            Err(error @ (RegistryError::NoBroker | RegistryError::Unsupported)) => error,
            found => return found,
        };
        let brokers = admin.describe_cluster().await.map_err(RegistryError::Failed)?.brokers;
        let serving = brokers.iter().filter(|broker| !broker.fenced && !broker.grpc_endpoint.is_empty());
        // The user's own addresses first: those that brokers advertise may belong to another network.
        for server in session.servers.iter().skip(1).chain(serving.map(|broker| &broker.grpc_endpoint)) {
            let Ok(other) = Admin::connect_to(server, session).await else { continue };
            match Self::at(other).await {
                Ok(registry) => return Ok(registry),
                Err(next) => error = next,
            }
        }
        Err(error)
    }

    async fn at(admin: Admin) -> Result<Self, RegistryError> {
        let registry = Self { admin };
        registry.call::<IgnoredAny>("GET", "/", None).await?;
        Ok(registry)
    }

    async fn call<T: DeserializeOwned>(
        &self,
        method: &str,
        target: &str,
        body: Option<&Value>,
    ) -> Result<T, RegistryError> {
        let body = body.map(Value::to_string).unwrap_or_default().into();
        let request = CallRegistryRequest { method: method.to_owned(), target: target.to_owned(), body };
        let reply = self.admin.call_registry(request).await.map_err(RegistryError::Failed)?;
        let reply = reply.ok_or(RegistryError::Unsupported)?;
        if reply.no_broker {
            return Err(RegistryError::NoBroker);
        }
        if reply.error_code != 0 {
            return Err(RegistryError::Refused { code: reply.error_code, message: reply.message });
        }
        ottla_json::from_slice(&reply.body).map_err(|error| {
            RegistryError::Failed(Failure::new(format!("unexpected response to {method} {target}: {error}")))
        })
    }

    pub(crate) async fn get<T: DeserializeOwned>(&self, target: &str) -> Result<T, Failure> {
        Ok(self.call("GET", target, None).await?)
    }

    /// `None`: it does not exist.
    pub(crate) async fn get_optional<T: DeserializeOwned>(&self, target: &str) -> Result<Option<T>, Failure> {
        unless_missing(self.call("GET", target, None).await)
    }

    pub(crate) async fn put(&self, target: &str, body: &Value) -> Result<(), Failure> {
        self.call::<IgnoredAny>("PUT", target, Some(body)).await?;
        Ok(())
    }

    pub(crate) async fn delete<T: DeserializeOwned>(&self, target: &str) -> Result<T, Failure> {
        Ok(self.call("DELETE", target, None).await?)
    }

    /// Removes a config or a mode, if it is set.
    pub(crate) async fn unset(&self, target: &str) -> Result<(), Failure> {
        unless_missing(self.call::<IgnoredAny>("DELETE", target, None).await).map(drop)
    }

    /// The subjects of all contexts.
    pub(crate) async fn subjects(&self, with_deleted: bool) -> Result<BTreeSet<String>, Failure> {
        self.get(&format!("/subjects?subjectPrefix=:*:&deleted={with_deleted}")).await
    }

    /// All versions of all subjects, including soft-deleted ones, by subject and number.
    pub(crate) async fn all_versions(&self) -> Result<impl Iterator<Item = Version>, Failure> {
        let key = |one: &Version| (one.subject.clone(), one.version);
        let (mut all, mut offset, mut limit) = (BTreeMap::new(), 0_usize, PAGE_SIZE);
        loop {
            let target =
                format!("/schemas?subjectPrefix=:*:&deleted=true&aliases=true&offset={offset}&limit={limit}");
            let page: Vec<Version> = match self.call("GET", &target, None).await {
                Err(RegistryError::Refused { code: 422, .. }) if limit > SMALL_PAGE_SIZE => {
                    limit = SMALL_PAGE_SIZE;
                    continue;
                }
                other => other?,
            };
            // Pages overlap by one. If this one does not, somebody has removed versions, and others have moved out of it.
            if offset > 0 && page.first().is_none_or(|first| !all.contains_key(&key(first))) {
                offset = offset.saturating_sub(limit / 2);
                continue;
            }
            let is_last = page.len() < limit;
            all.extend(page.into_iter().map(|one| (key(&one), one)));
            if is_last {
                return Ok(all.into_values());
            }
            offset += limit - 1;
        }
    }

    /// The numbers of a subject's versions, ascending; none if there is no such subject.
    pub(crate) async fn versions(&self, subject: &str, with_deleted: bool) -> Result<Vec<i32>, Failure> {
        let target = format!("/subjects/{}/versions?deleted={with_deleted}", escaped(subject));
        Ok(self.get_optional(&target).await?.unwrap_or_default())
    }

    /// A version, even if it is soft-deleted.
    pub(crate) async fn any_version(&self, subject: &str, version: i32) -> Result<Version, Failure> {
        self.get(&format!("{}?deleted=true", version_path(subject, Some(version)))).await
    }

    /// The compatibility level that applies.
    pub(crate) async fn level(&self, subject: Option<&str>) -> Result<String, Failure> {
        let target = format!("{}?defaultToGlobal=true", setting_path("config", subject));
        Ok(self.get::<Level>(&target).await?.compatibility_level.unwrap_or_default())
    }

    /// The version of a subject that has this schema.
    pub(crate) async fn look_up(
        &self,
        subject: &str,
        definition: &Definition,
        with_deleted: bool,
    ) -> Result<Option<Version>, Failure> {
        let target = format!("/subjects/{}?deleted={with_deleted}", escaped(subject));
        match self.call("POST", &target, Some(&definition.to_request())).await {
            // It is not valid, perhaps only because what it refers to is not registered yet.
            Err(RegistryError::Refused { code: 42201, .. }) => Ok(None),
            other => unless_missing(other),
        }
    }

    /// Registers what [`Definition::to_request`] made.
    pub(crate) async fn register(
        &self,
        subject: &str,
        request: &Value,
        normalize: bool,
    ) -> Result<Version, Failure> {
        let query = if normalize { "?normalize=true" } else { "" };
        Ok(self
            .call("POST", &format!("/subjects/{}/versions{query}", escaped(subject)), Some(request))
            .await?)
    }

    /// Compares a schema with one version, or with those that the subject's level names.
    pub(crate) async fn check(
        &self,
        subject: &str,
        definition: &Definition,
        version: Option<i32>,
    ) -> Result<Verdict, Failure> {
        let version = version.map(|version| format!("/{version}")).unwrap_or_default();
        let target = format!("/compatibility/subjects/{}/versions{version}?verbose=true", escaped(subject));
        Ok(self.call("POST", &target, Some(&definition.to_request())).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::{Format, Output};

    #[test]
    fn a_name_cannot_change_the_path_or_the_query() {
        assert_eq!(version_path("a/b?c=%", None), "/subjects/a%2Fb%3Fc%3D%25/versions/latest");
        assert_eq!(setting_path("mode", Some("a.b-value")), "/mode/a.b-value");
    }

    #[tokio::test]
    async fn a_node_of_an_older_version_is_told_from_one_that_fails() {
        let incoming = tonic::transport::server::TcpIncoming::bind(([127, 0, 0, 1], 0).into()).unwrap();
        let servers = vec![incoming.local_addr().unwrap().to_string()];
        let without_services = tonic::service::Routes::default();
        tokio::spawn(
            tonic::transport::Server::builder().add_routes(without_services).serve_with_incoming(incoming),
        );
        let session = Session {
            servers,
            bootstrap: Vec::new(),
            is_bootstrap_alone: false,
            timeout: std::time::Duration::from_secs(20),
            timeout_given: None,
            access: crate::access::Access::default(),
            output: Output { format: Format::Table, quiet: false },
        };
        let found = Registry::at(Admin::connect(&session).await.unwrap()).await;
        assert!(matches!(found, Err(RegistryError::Unsupported)), "{found:?}");
    }
}
