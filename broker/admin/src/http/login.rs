//! Identifies the callers of all HTTP ports.
//!
//! | a request with | is from |
//! |---|---|
//! | `Authorization: Basic` | a PLAIN or SCRAM user of this node's Kafka listeners (`passwords`) |
//! | `Authorization: Bearer` | the subject of a token that one of these listeners accepts with OAUTHBEARER |
//! | neither, but a client certificate | the principal of the certificate |
//! | none of them | `User:ANONYMOUS`, who only gets in if another port accepts such callers too (`Doors`) |
//!
//! A node without SASL has nothing to compare the header with, and ignores it: many clients send it wherever they connect.
//!
//! After a wrong password, the next attempts have to wait, however many run in parallel (`guesses`). Neither the text nor the time of
//! an answer reveals which users exist.

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::http::{HeaderMap, Uri, header};
use ottla_api::authorization::Access;
use ottla_api::identity::Identity;
use ottla_link::Clock;
use ottla_link::control_runtime::aside;
use ottla_link::log_limit::{LogLimit, cut};
use ottla_security::regulars::Regulars;
use ottla_security::sasl::{Mechanism, SaslSettings};
use ottla_security::{NodeSecurity, Principal};
use tokio::time::Instant;

use super::guesses::{FAILURE_DELAY_MIN, Guesses};
use super::{HttpCaller, hosts, passwords, printable};
use crate::operations::{Node, Requester};

/// The sender of a request.
#[derive(Debug, Clone)]
pub struct Caller {
    /// ANONYMOUS, unless it has signed in.
    pub principal: Principal,
    /// Where its connection comes from.
    pub address: SocketAddr,
    /// It has shown who it is.
    pub is_known: bool,
    /// When a Kafka client with the same login would have to authenticate again; `None`: never.
    pub ends_at: Option<Instant>,
}

impl Caller {
    /// Somebody who has shown nothing.
    pub fn anonymous(address: SocketAddr) -> Self {
        Self { principal: Principal::anonymous(), address, is_known: false, ends_at: None }
    }

    /// Who it is to an operation.
    pub fn requester(&self) -> Requester {
        Requester { principal: self.principal.clone(), address: self.address.ip(), is_node: false }
    }

    /// Its rights, by the rules of this moment.
    pub fn access(&self, node: &Node) -> Access {
        node.rights.of(&self.requester())
    }

    fn known(principal: Principal, address: SocketAddr, lifetime_ms: Option<i64>) -> Self {
        let lifetime = lifetime_ms.map(|ms| Duration::from_millis(u64::try_from(ms).unwrap_or(0)));
        let ends_at = lifetime.and_then(|lifetime| Instant::now().checked_add(lifetime));
        Regulars::of_process().note(&principal, address.ip());
        Self { principal, address, is_known: true, ends_at }
    }
}

/// Why a caller does not get in. Each port reports it in its own format.
#[derive(Debug, PartialEq, Eq)]
pub enum LoginError {
    /// The login is missing or wrong.
    Unauthenticated(&'static str),
    /// The login was not checked, and the caller can try again.
    Busy(&'static str),
    /// A request without a login names this host, which is not one of the cluster.
    UnknownHost(String),
    /// Only a broker that has started knows users.
    NoBroker,
}

/// The login of a node. All its HTTP ports share it, so more ports do not mean more guesses.
pub struct Login {
    node: Arc<Node>,
    /// Empty until the broker has started; for ever, if the node is none.
    security: OnceLock<Arc<NodeSecurity>>,
    guesses: Guesses,
}

impl Login {
    /// Knows no users until [`Self::attach`].
    pub fn new(node: Arc<Node>) -> Arc<Self> {
        Arc::new(Self { node, security: OnceLock::new(), guesses: Guesses::default() })
    }

    /// The node's broker has started: from now on there are users.
    pub fn attach(&self, security: &Arc<NodeSecurity>) {
        // Nobody else sets it.
        drop(self.security.set(Arc::clone(security)));
    }

    /// The current settings of the Kafka listeners that use SASL.
    fn sasl(&self) -> impl Iterator<Item = Arc<SaslSettings>> {
        let listeners = self.security.get().into_iter().flat_map(|security| security.listeners());
        listeners.filter_map(|listener| listener.sasl())
    }

    /// Whether a listener accepts passwords.
    pub fn takes_passwords(&self) -> bool {
        self.sasl()
            .any(|sasl| sasl.mechanisms.iter().any(|(mechanism, _)| *mechanism != Mechanism::OauthBearer))
    }

    /// Whether a listener accepts tokens.
    pub(super) fn takes_tokens(&self) -> bool {
        self.sasl().any(|sasl| sasl.tokens.is_some())
    }

    /// Checks what a caller has shown. It is for the port to decide whether one who has shown nothing gets in.
    pub async fn caller(&self, headers: &HeaderMap, from: &HttpCaller) -> Result<Caller, LoginError> {
        let caller = self.check(headers, from).await?;
        if caller.is_known {
            from.admission.grant();
        }
        Ok(caller)
    }

    async fn check(&self, headers: &HeaderMap, from: &HttpCaller) -> Result<Caller, LoginError> {
        let of_connection = || match from.principal.clone() {
            // The connection ends when the certificate does.
            Some(principal) => Caller::known(principal, from.address, None),
            None => Caller::anonymous(from.address),
        };
        let Some(given) = headers.get(header::AUTHORIZATION) else { return Ok(of_connection()) };
        let security = self.security.get().ok_or(LoginError::NoBroker)?;
        if self.sasl().next().is_none() {
            return Ok(of_connection());
        }
        let given = printable(given).unwrap_or_default();
        if let Some(token) = bearer(given) {
            return self.by_token(token, from.address).await;
        }
        let (user, password) = passwords::basic(given).ok_or(LoginError::Unauthenticated(
            "the Authorization header is neither a valid HTTP Basic login nor a Bearer token",
        ))?;
        self.check_password(security, (&user, &password), from.address).await?;
        let lifetime_ms = self.sasl().filter_map(|sasl| passwords::lifetime_ms(&sasl)).min();
        Ok(Caller::known(Principal::user(user), from.address, lifetime_ms))
    }

    /// Refuses a request without a login that is addressed to a name of somebody else (`hosts`).
    pub fn check_host(&self, uri: &Uri, headers: &HeaderMap) -> Result<(), LoginError> {
        let is_ours = |host| hosts::is_ours(host, &self.node.properties, &self.node.image.current());
        match hosts::named(uri, headers).filter(|host| !is_ours(host)) {
            Some(host) => Err(LoginError::UnknownHost(cut(host).to_string())),
            None => Ok(()),
        }
    }

    /// The caller as a client of the brokers. They give it the ACLs for `User:*` too, so without a login it gets an identity only if it
    /// could connect to every Kafka listener anyway.
    pub fn identity(&self, caller: &Caller) -> Result<Identity, LoginError> {
        if !caller.is_known && self.node.rights.doors().clients_are_asked() {
            return Err(LoginError::Unauthenticated(
                "this cluster requires a login: use your Kafka username and password, token or client certificate",
            ));
        }
        Ok(Identity::new(caller.principal.clone(), caller.address.ip()))
    }

    /// Nobody can guess a token, and it takes microseconds to check one. So tokens neither wait for a turn nor are remembered.
    async fn by_token(&self, token: &str, address: SocketAddr) -> Result<Caller, LoginError> {
        let now_ms = Clock::wall_ms();
        let mut reason = "OAUTHBEARER is not enabled".to_owned();
        for sasl in self.sasl() {
            let Some(validator) = &sasl.tokens else { continue };
            if token.len() > sasl.receive_bytes_max {
                "the token is larger than sasl.server.max.receive.size".clone_into(&mut reason);
                continue;
            }
            match validator.validate(token, now_ms) {
                Ok(shown) => {
                    let lifetime_ms = sasl.lifetime_ms(Mechanism::OauthBearer, shown.expires_at_ms, now_ms);
                    return Ok(Caller::known(shown.principal, address, lifetime_ms));
                }
                Err(why) => reason = why,
            }
        }
        static FAILED: LogLimit = LogLimit::of_events();
        if let Some(left_out) = FAILED.line(&(&reason, address.ip())) {
            let reason = cut(&reason);
            tracing::info!(target: "ottla::audit", %address, left_out, reason = &*reason, "HTTP login failed");
        }
        tokio::time::sleep(FAILURE_DELAY_MIN).await;
        Err(LoginError::Unauthenticated("the token is not valid: the node's audit log says why"))
    }

    async fn check_password(
        &self,
        security: &Arc<NodeSecurity>,
        (user, password): (&str, &str),
        address: SocketAddr,
    ) -> Result<(), LoginError> {
        let sealed = || passwords::seal(&self.guesses, security, user, password);
        // Clients send the password with each request.
        if self.guesses.was_right(address.ip(), sealed().as_ref()) {
            return Ok(());
        }
        let turn = self.guesses.turn(address.ip(), user).await?;
        let began = Instant::now();
        let before = sealed();
        // Another request of the same client may have been first.
        if self.guesses.was_right(address.ip(), before.as_ref()) {
            return Ok(());
        }
        // No await until the failure is counted: a caller that hangs up would give its turn back while we still compute.
        if aside(|| passwords::is_right(security, user, password)) {
            // If the credentials have changed meanwhile, nobody knows which ones the password was compared with.
            self.guesses.succeeded(address.ip(), before.filter(|before| sealed().as_ref() == Some(before)));
            return Ok(());
        }
        self.guesses.failed(address.ip(), user);
        drop(turn);
        static FAILED: LogLimit = LogLimit::of_events();
        if let Some(left_out) = FAILED.line(&(user, address.ip())) {
            let user = cut(user);
            tracing::info!(target: "ottla::audit", user = &*user, %address, left_out, "HTTP login failed");
        }
        tokio::time::sleep_until(began + FAILURE_DELAY_MIN).await;
        Err(LoginError::Unauthenticated("wrong user or password"))
    }
}

/// `Bearer token`.
fn bearer(header: &str) -> Option<&str> {
    let (scheme, token) = header.split_once(' ')?;
    scheme.eq_ignore_ascii_case("bearer").then(|| token.trim())
}
