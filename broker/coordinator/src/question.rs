//! Ties each command of a coordinator to the type of its reply.
//!
//! A coordinator takes all its commands as one enum, and replies with another. Callers use [`Question`] instead, so they have no
//! reply of a wrong kind to deal with.

use ottla_wire::error_code::ErrorCode;

/// One kind of `Command`. The coordinator answers it with one kind of `AnyReply`.
pub trait Question<Command, AnyReply>: Clone + Into<Command> {
    /// What that kind contains.
    type Reply;

    /// The reply that refuses all of it, for example because this broker is not the coordinator.
    fn refused(&self, error: ErrorCode) -> Self::Reply;

    /// `None` for a reply of another kind, which would be a bug in the coordinator.
    fn own_reply(reply: AnyReply) -> Option<Self::Reply>;

    /// The reply for the client, whether or not the coordinator has answered.
    fn reply(&self, outcome: Result<AnyReply, ErrorCode>) -> Self::Reply {
        let reply = outcome.and_then(|reply| Self::own_reply(reply).ok_or(ErrorCode::UnknownServerError));
        reply.unwrap_or_else(|error| self.refused(error))
    }
}

/// Implements [`Question`] for the enums `Command` and `Reply` of the caller. Each line names the question, its variant in both
/// enums, the type of its reply, and how to refuse it.
macro_rules! questions {
    ($($question:ident => $variant:ident($reply:ty), refused: $refused:expr;)*) => {$(
        impl From<$question> for Command {
            fn from(question: $question) -> Self {
                Self::$variant(question.into())
            }
        }

        impl $crate::Question<Command, Reply> for $question {
            type Reply = $reply;

            fn refused(&self, error: ErrorCode) -> $reply {
                let refused: fn(&Self, ErrorCode) -> $reply = $refused;
                refused(self, error)
            }

            fn own_reply(reply: Reply) -> Option<$reply> {
                if let Reply::$variant(reply) = reply { Some(reply) } else { None }
            }
        }
    )*

        impl Command {
            /// The reply that refuses all of it with one code.
            pub fn refusal(&self, error: ErrorCode) -> Reply {
                match self {
                    $(Self::$variant(question) => {
                        Reply::$variant(<$question as $crate::Question<Command, Reply>>::refused(question, error))
                    })*
                }
            }
        }
    };
}
pub(crate) use questions;
