//! Authenticates the client of a connection on a listener with SASL, before its requests reach the handlers.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_link::Clock;
use ottla_security::sasl::server::{Authenticator, Session, Step};
use ottla_security::{ListenerSecurity, Principal};
use ottla_wire::api::ApiKey;
use tokio::time::Instant;

use crate::Response;

/// How long after its login has expired a client can still get answers. A Fetch can wait for weeks.
const LAST_ANSWERS_MS: i64 = 60_000;
/// A client cannot authenticate again more often than this (KIP-368). Otherwise its handshake is treated like any other request.
const AGAIN_PERIOD_MIN: Duration = Duration::from_secs(1);

/// The state of one connection.
pub(crate) struct Authentication {
    security: Arc<ListenerSecurity>,
    address: IpAddr,
    /// Under way.
    authenticator: Option<Box<Authenticator>>,
    /// Done before, on a listener with SASL.
    session: Option<Session>,
    /// Milliseconds since 1970 when the client's certificate expires; `None`: it has shown none.
    certificate_ends_at_ms: Option<i64>,
    began: Instant,
}

/// What a frame is.
pub(crate) enum Admitted {
    /// A request of a client that may ask.
    Request(Bytes),
    /// Part of an authentication, with its answer.
    Answer(Response),
    /// The end of an authentication.
    Known(Response, Principal),
    /// The client is not who it says, or does not keep the order; after `delay` it gets its answer and is closed.
    Refused { response: Option<Response>, reason: String, delay: Duration },
    /// The session is over, or the certificate has expired.
    Expired(&'static str),
}

impl Authentication {
    /// The state of a new connection.
    pub(crate) fn new(
        security: &Arc<ListenerSecurity>,
        address: IpAddr,
        certificate_ends_at_ms: Option<i64>,
    ) -> Self {
        let authenticator = security
            .sasl()
            .map(|settings| Box::new(Authenticator::new(settings, security.credentials.clone())));
        Self {
            security: Arc::clone(security),
            address,
            authenticator,
            session: None,
            certificate_ends_at_ms,
            began: Instant::now(),
        }
    }

    /// The longest frame while the client is not known; `None`: it need not be.
    pub(crate) fn frame_bytes_max(&self) -> Option<usize> {
        self.authenticator.as_ref()?;
        self.security.sasl().map(|settings| settings.receive_bytes_max)
    }

    /// Whether nothing is left to show.
    pub(crate) fn is_done(&self) -> bool {
        self.authenticator.is_none()
    }

    /// Whether the client's certificate or session expired a while ago. Until then, it still gets the answers to what it asked before.
    pub(crate) fn is_long_over(&self) -> bool {
        let session_ends_at_ms = self.session.as_ref().and_then(|session| session.ends_at_ms);
        let ends_at_ms = self.certificate_ends_at_ms.into_iter().chain(session_ends_at_ms).min();
        ends_at_ms.is_some_and(|ends_at_ms| Clock::wall_ms().saturating_sub(ends_at_ms) > LAST_ANSWERS_MS)
    }

    /// Takes a frame.
    pub(crate) fn admit(&mut self, frame: Bytes) -> Admitted {
        if self.certificate_ends_at_ms.is_some_and(|ends_at_ms| ends_at_ms <= Clock::wall_ms()) {
            return Admitted::Expired("the client's certificate has expired");
        }
        let Some(authenticator) = &mut self.authenticator else {
            // The usual case: without SASL this costs nothing.
            return match &self.session {
                None => Admitted::Request(frame),
                Some(_) => self.admit_known(frame),
            };
        };
        match authenticator.step(frame, Clock::wall_ms()) {
            Step::PassOn(frame) => Admitted::Request(frame),
            Step::Reply(response) => Admitted::Answer(response.into()),
            Step::Done(response, session) => {
                self.authenticator = None;
                let principal = session.principal.clone();
                self.session = Some(session);
                Admitted::Known(response.into(), principal)
            }
            Step::Refused(response, reason) => {
                let delay = self.security.refuse(self.address, &reason);
                Admitted::Refused { response: response.map(Response::from), reason, delay }
            }
        }
    }

    /// A request of a client that has signed in. The client can sign in again, and must do so when its session has ended.
    fn admit_known(&mut self, frame: Bytes) -> Admitted {
        let Some(session) = &self.session else { return Admitted::Request(frame) };
        let is_handshake = frame.starts_with(&ApiKey::SaslHandshake.code().to_be_bytes());
        if is_handshake
            && self.began.elapsed() >= AGAIN_PERIOD_MIN
            && let Some(settings) = self.security.sasl()
        {
            self.began = Instant::now();
            let again = Authenticator::again(settings, self.security.credentials.clone(), session.clone());
            self.authenticator = Some(Box::new(again));
            return self.admit(frame);
        }
        if session.ends_at_ms.is_some_and(|ends_at_ms| ends_at_ms <= Clock::wall_ms()) {
            return Admitted::Expired("the session expired, and the client did not authenticate again");
        }
        Admitted::Request(frame)
    }
}
