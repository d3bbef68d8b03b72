//! One request at the registry: checks the caller's rights, and finds the code that answers it.

use bytes::Bytes;
use ottla_schema::Budget;

use crate::answer::{Shown, document};
use crate::query::Query;
use crate::request::{Change, OLD_FIELDS, Operation, Read, Shape};
use crate::rights::{to_configure, topic_of};
use crate::state::Entry;
use crate::{LogRecord, Reason, Refusal, Registry, Request, Right, deletes, reads, register, settings};

/// Estimated bytes of a schema that is sent without waiting for a turn.
const QUICK_BYTES_MAX: usize = 32 << 10;
/// Estimated bytes of a schema or of settings that can use the last quarter of the memory.
const SMALL_BYTES_MAX: usize = 32 << 10;
/// Estimated bytes that a subject can grow to in that quarter.
const SMALL_SUBJECT_BYTES_MAX: usize = 256 << 10;

/// What an answer depends on besides the request and the records.
#[derive(Clone, Copy)]
pub struct Environment<'a> {
    /// Whether the caller has a right.
    pub allows: &'a dyn Fn(Right<'_>) -> bool,
    /// Of the Kafka cluster.
    pub cluster_id: &'a str,
    /// `ottla.registry.memory.bytes`: above it, nothing can be added.
    pub memory_bytes_max: usize,
}

/// What the leader has to do.
#[derive(Debug)]
pub struct Decision {
    /// For the log, in order. If only the first ones get there, the registry is still consistent.
    pub records: Vec<LogRecord>,
    /// The body of the response, once all records are committed; empty for "204 No Content".
    pub answer: Bytes,
}

/// See the module.
#[derive(Clone, Copy)]
pub(crate) struct Turn<'a> {
    pub(crate) registry: &'a Registry,
    pub(crate) request: &'a Request,
    pub(crate) query: &'a Query,
    pub(crate) environment: Environment<'a>,
}

impl Registry {
    /// Whether the answer takes microseconds: it is one small schema, found by its id or version.
    pub fn is_quick(&self, request: &Request) -> bool {
        let entry = match &request.operation {
            Operation::Read(Read::Version(subject, wanted, _)) => {
                let version = self.version(&self.unaliased(subject), *wanted, request.query.is("deleted"));
                version.ok().map(|version| &*version.entry)
            }
            _ => self.settled(request),
        };
        request.query.text("format").is_none()
            && entry.is_some_and(|entry| entry.content_bytes <= QUICK_BYTES_MAX)
    }

    /// Whether newer records cannot lead to another schema for this request, so that it need not wait for them.
    pub fn is_settled(&self, request: &Request) -> bool {
        self.settled(request).is_some() && !request.query.is("fetchMaxId")
    }

    fn settled(&self, request: &Request) -> Option<&Entry> {
        match request.operation {
            Operation::Read(Read::ById(id, _)) => reads::exact(self, request, id),
            Operation::Read(Read::ByGuid(guid)) => self.with_guid(guid).next(),
            _ => None,
        }
    }

    /// The body of the response, if nothing has to be written for it. `None`: the leader has to [decide](Self::decide).
    pub fn answer(&self, request: &Request, environment: Environment<'_>) -> Result<Option<Bytes>, Refusal> {
        let turn = Turn { registry: self, request, query: &request.query, environment };
        match &request.operation {
            Operation::Read(read) => reads::answer(turn, read).map(Some),
            Operation::Change(scope, change) => {
                let scope = turn.changeable(scope, *change)?;
                if matches!(change, Change::Register) { register::known(turn, &scope) } else { Ok(None) }
            }
        }
    }

    /// Decides a request. All records of the log must have been applied, including those of the previous decision.
    pub fn decide(&self, request: &Request, environment: Environment<'_>) -> Result<Decision, Refusal> {
        let turn = Turn { registry: self, request, query: &request.query, environment };
        let (scope, change) = match &request.operation {
            Operation::Read(read) => {
                return Ok(Decision { records: Vec::new(), answer: reads::answer(turn, read)? });
            }
            Operation::Change(scope, change) => (turn.changeable(scope, *change)?, *change),
        };
        match change {
            Change::Register => register::decide(turn, &scope),
            Change::DeleteSubject => deletes::subject(turn, &scope),
            Change::DeleteVersion(wanted) => deletes::version(turn, &scope, wanted),
            Change::DeleteContext => deletes::context(turn, &scope),
            Change::SetConfig => settings::set_config(turn, &scope),
            Change::DeleteConfig => settings::delete_config(turn, &scope),
            Change::SetMode => settings::set_mode(turn, &scope),
            Change::DeleteMode => settings::delete_mode(turn, &scope),
        }
    }
}

impl Turn<'_> {
    pub(crate) fn require(self, right: Right<'_>) -> Result<(), Refusal> {
        if (self.environment.allows)(right) {
            return Ok(());
        }
        Err(Reason::Forbidden.because(format!("You need the permission {right}")))
    }

    pub(crate) fn sees(self, subject: &str) -> bool {
        (self.environment.allows)(Right::Describe(topic_of(subject)))
    }

    /// The subject that a name stands for, if the caller may see it.
    pub(crate) fn visible(self, subject: &str) -> Result<String, Refusal> {
        self.unaliased(subject, |topic| Right::Describe(topic))
    }

    /// The subject or scope that a change is for, if the caller may make it.
    fn changeable(self, scope: &str, change: Change) -> Result<String, Refusal> {
        match change {
            Change::Register | Change::DeleteSubject | Change::DeleteVersion(_) => {
                self.unaliased(scope, |topic| Right::Write(topic))
            }
            _ => self.require(to_configure(scope)).map(|()| scope.to_owned()),
        }
    }

    /// The caller needs the right for both names: an alias must not open somebody else's subject.
    fn unaliased(self, subject: &str, right: fn(&str) -> Right<'_>) -> Result<String, Refusal> {
        self.require(right(topic_of(subject)))?;
        let meant = self.registry.unaliased(subject);
        self.require(right(topic_of(&meant)))?;
        Ok(meant)
    }

    /// Whether there is memory for so many more bytes of settings.
    pub(crate) fn check_room(self, bytes: usize) -> Result<(), Refusal> {
        self.check_memory(bytes, || true)
    }

    /// Whether there is memory for a new version of so many bytes.
    pub(crate) fn check_room_in(self, subject: &str, bytes: usize) -> Result<(), Refusal> {
        self.check_memory(bytes, || {
            let mut total = bytes;
            self.registry.versions(subject).all(|version| {
                total += version.entry.content_bytes;
                total <= SMALL_SUBJECT_BYTES_MAX
            })
        })
    }

    /// The last quarter is for small additions to subjects that have little, so that a few hundred large schemas do not stop everybody.
    /// An administrator can use it for anything, for example to restore a backup.
    fn check_memory(self, bytes: usize, has_little: impl FnOnce() -> bool) -> Result<(), Refusal> {
        let (needed, limit) = (self.registry.counts().bytes + bytes, self.environment.memory_bytes_max);
        if needed <= limit
            && (needed <= limit - limit / 4
                || (bytes <= SMALL_BYTES_MAX && has_little())
                || (self.environment.allows)(Right::AlterClusterConfigs))
        {
            return Ok(());
        }
        Err(Reason::NotPermitted.because(
            "The registry is full: delete schemas permanently, or raise ottla.registry.memory.bytes",
        ))
    }

    /// The response with one schema, in the format that the request asks for.
    pub(crate) fn show(self, entry: &Entry, mut shown: Shown<'_>, shape: Shape) -> Result<Bytes, Refusal> {
        if self.query.text("format") == Some("logical") {
            return Err(Reason::UnknownPath.because("Ottla does not support the format 'logical'"));
        }
        if let Some(format) = self.query.text("format")
            && let Some(text) = self.registry.parse(entry, &mut Budget::default())?.formatted(format)
        {
            shown.content.to_mut().text = text.into();
        }
        if self.query.text("referenceFormat") == Some("qualified") {
            for reference in &mut shown.content.to_mut().references {
                reference.subject = crate::subject::qualified(&entry.context, &reference.subject);
            }
        }
        match shape {
            Shape::Whole if self.query.is(OLD_FIELDS) => document(&shown.old_fields()),
            Shape::Whole => document(&shown),
            Shape::Text => Ok(Bytes::copy_from_slice(shown.content.text.as_bytes())),
        }
    }
}
