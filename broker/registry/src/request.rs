//! Finds out what a request asks for. The name of a subject can contain a slash, so we split the path first and decode it afterwards.

use bytes::Bytes;
use ottla_schema::SchemaType;
use percent_encoding::{NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use serde::de::DeserializeOwned;
use uuid::Uuid;

use crate::query::Query;
use crate::subject::{DEFAULT_CONTEXT, context_name, qualified};
use crate::{Reason, Refusal};

/// Bytes of a request's body.
pub const BODY_BYTES_MAX: usize = 1 << 20;
/// Bytes of its path and query.
const TARGET_BYTES_MAX: usize = 8 << 10;

/// Our own parameter; see [`Call::ask_for_old_fields`].
pub(crate) const OLD_FIELDS: &str = "oldFields";

/// A request as HTTP carries it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Call {
    /// In capitals.
    pub method: String,
    /// Path and query, percent-encoded.
    pub target: String,
    /// JSON, or empty.
    pub body: Bytes,
}

impl Call {
    /// Asks for a response without the fields that old clients do not know.
    pub fn ask_for_old_fields(&mut self) {
        let separator = if self.target.contains('?') { '&' } else { '?' };
        self.target = format!("{}{separator}{OLD_FIELDS}=true", self.target);
    }

    /// Registers a schema that has no references.
    pub fn register(subject: &str, schema_type: SchemaType, text: &str) -> Self {
        let body = serde_json::json!({"schemaType": schema_type, "schema": text}).to_string().into();
        Self { method: "POST".to_owned(), target: versions_of(subject), body }
    }

    /// Asks for a version of a subject, or for the latest one.
    pub fn version(subject: &str, version: Option<i32>) -> Self {
        let target = format!("{}/{}", versions_of(subject), version.unwrap_or(-1));
        Self { method: "GET".to_owned(), target, body: Bytes::new() }
    }
}

fn versions_of(subject: &str) -> String {
    format!("/subjects/{}/versions", utf8_percent_encode(subject, NON_ALPHANUMERIC))
}

/// A version as a request names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Wanted {
    Latest,
    Number(i32),
}

impl Wanted {
    fn parse(text: &str) -> Result<Self, Refusal> {
        match text.trim().parse() {
            Ok(-1) => Ok(Self::Latest),
            Ok(number @ 1..) => Ok(Self::Number(number)),
            _ if text.eq_ignore_ascii_case("latest") => Ok(Self::Latest),
            _ => Err(Reason::InvalidVersion.because(format!(
                "'{text}' is not a version: use a number from 1 to {}, or latest",
                i32::MAX
            ))),
        }
    }
}

/// Whether a response has a schema with everything that is known about it, or only its text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shape {
    Whole,
    Text,
}

/// What every broker answers by itself. Texts are subjects or scopes.
#[derive(Debug, Clone)]
pub(crate) enum Read {
    Root,
    Types,
    ServerId,
    ServerVersion,
    ById(i32, Shape),
    SubjectsOfId(i32),
    VersionsOfId(i32),
    ByGuid(Uuid),
    IdsOfGuid(Uuid),
    Schemas,
    Subjects,
    Contexts,
    Versions(String),
    Version(String, Wanted, Shape),
    ReferencedBy(String, Wanted),
    ByMetadata(String),
    Lookup(String),
    Compatibility(String, Option<Wanted>),
    Config(String),
    Mode(String),
}

/// What the leader decides about a subject or scope.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Change {
    Register,
    DeleteSubject,
    DeleteVersion(Wanted),
    DeleteContext,
    SetConfig,
    DeleteConfig,
    SetMode,
    DeleteMode,
}

#[derive(Debug, Clone)]
pub(crate) enum Operation {
    Read(Read),
    Change(String, Change),
}

/// A request for a path that exists.
#[derive(Debug, Clone)]
pub struct Request {
    pub(crate) operation: Operation,
    /// From `/contexts/NAME` at the beginning of the path.
    pub(crate) context: Option<String>,
    pub(crate) query: Query,
    body: Bytes,
}

impl Request {
    /// Reads the path and the query. The body is read only after the caller's rights have been checked.
    pub fn parse(call: &Call) -> Result<Self, Refusal> {
        if call.target.len() > TARGET_BYTES_MAX {
            return Err(
                Reason::BadRequest.because(format!("The URL is longer than {TARGET_BYTES_MAX} bytes"))
            );
        }
        if call.body.len() > BODY_BYTES_MAX {
            return Err(Self::too_large());
        }
        let (path, query) = call.target.split_once('?').unwrap_or((&call.target, ""));
        let segments = path.split('/').filter(|segment| !segment.is_empty());
        let decoded: Result<Vec<_>, _> = segments.map(|one| percent_decode_str(one).decode_utf8()).collect();
        let decoded = decoded.map_err(|_| Reason::BadRequest.because("The path is not valid UTF-8"))?;
        let segments: Vec<&str> = decoded.iter().map(AsRef::as_ref).collect();
        let (context, path) = match &segments[..] {
            ["contexts", name, rest @ ..] if !rest.is_empty() => (Some(context_name(name)?), rest),
            all => (None, all),
        };
        let route = |method| route(method, context.as_deref().unwrap_or(DEFAULT_CONTEXT), path);
        let Some(operation) = route(&call.method)? else {
            let is_known = |method| !matches!(route(method), Ok(None));
            return Err(if ["GET", "POST", "PUT", "DELETE"].into_iter().any(is_known) {
                Reason::WrongMethod.because(format!("This path does not support {}", call.method))
            } else {
                unknown_path(path)
            });
        };
        Ok(Self { operation, context, query: Query::parse(query)?, body: call.body.clone() })
    }

    /// The error for a body of more than [`BODY_BYTES_MAX`].
    pub fn too_large() -> Refusal {
        Reason::BodyTooLarge.because(format!("The request is larger than {BODY_BYTES_MAX} bytes"))
    }

    /// Whether the answer does not depend on any record.
    pub fn is_about_server(&self) -> bool {
        matches!(
            self.operation,
            Operation::Read(Read::Root | Read::Types | Read::ServerId | Read::ServerVersion)
        )
    }

    /// Whether it does no harm to carry the request out twice.
    pub fn is_repeatable(&self) -> bool {
        matches!(self.operation, Operation::Change(_, Change::Register | Change::SetConfig | Change::SetMode))
    }

    pub(crate) fn body<T: DeserializeOwned>(&self) -> Result<T, Refusal> {
        match self.body.trim_ascii() {
            b"" | b"null" => Err(Reason::Unprocessable.because("This request needs a body")),
            body @ [b'{', ..] => ottla_json::from_slice(body).map_err(bad_body),
            _ => Err(Reason::BadRequest.because("The body must be a JSON object")),
        }
    }
}

pub(crate) fn bad_body(error: serde_json::Error) -> Refusal {
    Reason::BadRequest.because(format!("Cannot read the body: {error}"))
}

fn unknown_path(path: &[&str]) -> Refusal {
    Reason::UnknownPath.because(match path {
        ["subjects", _, "versions", _, "tags"] => "Ottla does not support schema tags",
        ["associations", ..] => "Ottla does not support associations",
        ["dek-registry", ..] => "Ottla does not store keys for client-side encryption",
        _ => "This path does not exist",
    })
}

fn route(method: &str, context: &str, path: &[&str]) -> Result<Option<Operation>, Refusal> {
    let scope = || qualified(context, path.get(1).copied().unwrap_or(""));
    let change = |change| Operation::Change(scope(), change);
    let compare = |name, wanted| Operation::Read(Read::Compatibility(qualified(context, name), wanted));
    Ok(Some(match (method, path) {
        ("GET" | "HEAD", _) => return Ok(route_get(path, scope)?.map(Operation::Read)),
        ("POST", []) => Operation::Read(Read::Root),
        ("POST", ["subjects", _]) => Operation::Read(Read::Lookup(scope())),
        ("POST", ["compatibility", "subjects", name, "versions"]) => compare(name, None),
        ("POST", ["compatibility", "subjects", name, "versions", version]) => {
            compare(name, Some(Wanted::parse(version)?))
        }
        ("POST", ["subjects", _, "versions"]) => change(Change::Register),
        ("DELETE", ["subjects", _]) => change(Change::DeleteSubject),
        ("DELETE", ["subjects", _, "versions", version]) => {
            change(Change::DeleteVersion(Wanted::parse(version)?))
        }
        ("DELETE", ["contexts", name]) => {
            Operation::Change(qualified(&context_name(name)?, ""), Change::DeleteContext)
        }
        ("PUT", ["config"] | ["config", _]) => change(Change::SetConfig),
        ("DELETE", ["config"] | ["config", _]) => change(Change::DeleteConfig),
        ("PUT", ["mode"] | ["mode", _]) => change(Change::SetMode),
        ("DELETE", ["mode"] | ["mode", _]) => change(Change::DeleteMode),
        _ => return Ok(None),
    }))
}

fn route_get(path: &[&str], scope: impl Fn() -> String) -> Result<Option<Read>, Refusal> {
    let id = |text: &str| text.parse::<i32>().map_err(|_| Refusal::no_schema());
    let guid = |text| Uuid::parse_str(text).map_err(|_| Refusal::no_schema());
    Ok(Some(match path {
        [] => Read::Root,
        ["v1", "metadata", "id"] => Read::ServerId,
        ["v1", "metadata", "version"] => Read::ServerVersion,
        ["schemas"] => Read::Schemas,
        ["schemas", "types"] => Read::Types,
        ["schemas", "ids", text] => Read::ById(id(text)?, Shape::Whole),
        ["schemas", "ids", text, "schema"] => Read::ById(id(text)?, Shape::Text),
        ["schemas", "ids", text, "subjects"] => Read::SubjectsOfId(id(text)?),
        ["schemas", "ids", text, "versions"] => Read::VersionsOfId(id(text)?),
        ["schemas", "guids", text] => Read::ByGuid(guid(text)?),
        ["schemas", "guids", text, "ids"] => Read::IdsOfGuid(guid(text)?),
        ["subjects"] => Read::Subjects,
        ["subjects", _, "metadata"] => Read::ByMetadata(scope()),
        ["subjects", _, "versions"] => Read::Versions(scope()),
        ["subjects", _, "versions", version] => Read::Version(scope(), Wanted::parse(version)?, Shape::Whole),
        ["subjects", _, "versions", version, "schema"] => {
            Read::Version(scope(), Wanted::parse(version)?, Shape::Text)
        }
        ["subjects", _, "versions", version, "referencedby"] => {
            Read::ReferencedBy(scope(), Wanted::parse(version)?)
        }
        ["contexts"] => Read::Contexts,
        ["config"] | ["config", _] => Read::Config(scope()),
        ["mode"] | ["mode", _] => Read::Mode(scope()),
        _ => return Ok(None),
    }))
}
