//! Why the registry refuses a request. Clients compare the codes, so they are those of Confluent's registry.

use ottla_schema::SchemaError;

/// A message is cut after so many characters, because it can quote the request.
const MESSAGE_CHARACTERS_MAX: usize = 4_096;

/// The error codes. The first three digits are the HTTP status.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it")]
pub enum Reason {
    BadRequest = 400,
    UnknownPath = 404,
    WrongMethod = 405,
    NotAcceptable = 406,
    SlowRequest = 408,
    BodyTooLarge = 413,
    UnsupportedMediaType = 415,
    Unprocessable = 422,
    TooManyRequests = 429,
    Forbidden = 40301,
    SubjectNotFound = 40401,
    VersionNotFound = 40402,
    SchemaNotFound = 40403,
    SubjectSoftDeleted = 40404,
    SubjectNotSoftDeleted = 40405,
    VersionSoftDeleted = 40406,
    VersionNotSoftDeleted = 40407,
    ConfigNotSet = 40408,
    ModeNotSet = 40409,
    Incompatible = 40901,
    InvalidSchema = 42201,
    InvalidVersion = 42202,
    InvalidLevel = 42203,
    InvalidMode = 42204,
    NotPermitted = 42205,
    Referenced = 42206,
    OtherId = 42207,
    InvalidSubject = 42208,
    SchemaTooLarge = 42209,
    InvalidRules = 42210,
    ContextNotEmpty = 42211,
    LogFailed = 50001,
    TimedOut = 50002,
    LeaderLost = 50003,
    NoLeader = 50004,
}

impl Reason {
    /// A refusal for this reason.
    pub fn because(self, message: impl AsRef<str>) -> Refusal {
        Refusal {
            code: self as u32,
            message: message.as_ref().chars().take(MESSAGE_CHARACTERS_MAX).collect(),
        }
    }
}

/// An error for a client. Its JSON is the body of the response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, serde::Serialize)]
#[error("{message}")]
pub struct Refusal {
    /// See [`Reason`].
    #[serde(rename = "error_code")]
    pub code: u32,
    /// What is wrong, and what to do.
    pub message: String,
}

impl Refusal {
    /// Whether this is the reason.
    pub fn is(&self, reason: Reason) -> bool {
        self.code == reason as u32
    }

    /// The HTTP status.
    pub fn status(&self) -> u16 {
        if self.is(Reason::NoLeader) {
            return 503;
        }
        u16::try_from(if self.code < 1_000 { self.code } else { self.code / 100 }).unwrap_or(500)
    }

    pub(crate) fn no_subject(subject: &str) -> Self {
        Reason::SubjectNotFound.because(format!("Subject '{subject}' not found."))
    }

    pub(crate) fn no_schema() -> Self {
        Reason::SchemaNotFound.because("Schema not found")
    }
}

impl From<SchemaError> for Refusal {
    fn from(error: SchemaError) -> Self {
        Reason::InvalidSchema.because(format!("Invalid schema: {error}"))
    }
}
