//! Decides who can use the console and see names in the metrics, after `http::login` has identified the caller.
//!
//! A caller without a login is `User:ANONYMOUS` and has the same rights as on the gRPC listener (`Doors`). It gets in only if
//! another port accepts such callers, so the console is no way around a listener. Before the node has metadata, nobody gets in.

use std::sync::Arc;

use axum::http::{HeaderMap, Uri, header};
use axum::response::{IntoResponse, Response};
pub(crate) use ottla_admin::http::login::Caller;
use ottla_admin::http::login::LoginError;
use ottla_admin::http::{HttpCaller, Login, hosts};
use ottla_api::authorization::Operation;
use ottla_metadata::config::{get_bool, get_string};

use crate::Console;
use crate::answer::ApiError;

/// Who may use the console without a login, where that is possible at all: `all`, `local`, `none`.
pub(crate) const ANONYMOUS: &str = "ottla.console.anonymous";
/// Whether everybody who reaches `/metrics` is told the names of topics, groups and clients.
const PUBLIC_NAMES: &str = "ottla.metrics.names.public";

impl From<LoginError> for ApiError {
    fn from(error: LoginError) -> Self {
        match error {
            LoginError::Unauthenticated(message) => Self::unauthenticated(message),
            LoginError::Busy(message) => Self::busy(message),
            LoginError::UnknownHost(host) => Self::unknown_host(&host),
            LoginError::NoBroker => Self::no_broker(),
        }
    }
}

impl Console {
    /// Its login, for the node's other HTTP ports.
    pub fn login(&self) -> Arc<Login> {
        Arc::clone(&self.login)
    }

    /// Whether the console's form is of any use.
    pub(crate) fn offers_login(&self) -> bool {
        self.login.takes_passwords()
    }

    /// Somebody who does not say who they are gets in where another port of the node takes such callers too.
    async fn check_unnamed(&self, uri: &Uri, headers: &HeaderMap) -> Result<(), ApiError> {
        self.node.ready().await?;
        let doors = self.node.rights.doors();
        if doors.clients_are_asked() && (self.node.rights.authorizer().is_none() || !doors.grpc_is_open()) {
            // Only a broker knows users.
            self.context()?;
            return Err(ApiError::unauthenticated("sign in with your Kafka username and password"));
        }
        self.login.check_host(uri, headers).map_err(|error| self.or_login(error.into()))
    }

    /// A refusal of somebody who did not sign in: where one can, that is what helps.
    fn or_login(&self, refusal: ApiError) -> ApiError {
        if self.offers_login() { ApiError::unauthenticated(refusal.message()) } else { refusal }
    }

    /// Finds out who asks for the console itself: without a login perhaps only from this machine.
    pub(crate) async fn visitor(
        &self,
        uri: &Uri,
        headers: &HeaderMap,
        from: &HttpCaller,
    ) -> Result<Caller, ApiError> {
        let caller = self.caller(uri, headers, from).await?;
        let is_welcome = match get_string(&self.node.properties, ANONYMOUS) {
            "local" => hosts::is_local(from.address.ip(), uri, headers),
            "none" => false,
            _ => true,
        };
        if caller.is_known || is_welcome { Ok(caller) } else { Err(self.or_login(ApiError::not_from_here())) }
    }

    /// Finds out who asks.
    async fn caller(&self, uri: &Uri, headers: &HeaderMap, from: &HttpCaller) -> Result<Caller, ApiError> {
        let caller = self.login.caller(headers, from).await?;
        if !caller.is_known {
            self.check_unnamed(uri, headers).await?;
        }
        Ok(caller)
    }

    /// Whether a caller may see the names of topics, groups and clients. It is all or nothing, so one right on the cluster decides.
    /// A caller with a wrong password gets an error.
    pub async fn shows_names(
        &self,
        uri: &Uri,
        headers: &HeaderMap,
        from: &HttpCaller,
    ) -> Result<bool, Box<Response>> {
        if get_bool(&self.node.properties, PUBLIC_NAMES) {
            return Ok(true);
        }
        let is_nobody = !headers.contains_key(header::AUTHORIZATION);
        if is_nobody && !self.node.rights.doors().is_loaded() {
            return Ok(false);
        }
        match self.caller(uri, headers, from).await {
            Ok(caller) => Ok(caller.access(&self.node).has_cluster(Operation::Describe)),
            Err(_) if is_nobody => Ok(false),
            Err(error) => Err(Box::new(error.into_response())),
        }
    }
}
