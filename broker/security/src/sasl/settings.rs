//! The SASL settings of one listener: mechanisms, users, tokens, times.

use std::sync::Arc;
use std::time::Duration;

use ottla_link::log_limit::LogLimit;

use super::Mechanism;
use super::jaas::Jaas;
use super::oauthbearer::{AuthorityKeys, TokenValidator};
use super::plain::PlainUsers;
use crate::SecurityError;
use crate::properties::{ListenerProperties, Secret};

/// Where the keys of OAUTHBEARER's authority are.
pub const KEYS_URL: &str = "sasl.oauthbearer.jwks.endpoint.url";
/// Without keys tokens are taken as they come only where this says so.
const UNSIGNED_TOKENS: &str = "ottla.oauthbearer.unsigned.tokens.enable";

/// The property with the audience that a signed token must name, and the one that turns the check off. An authority also signs tokens for
/// other services, and without the check, the operator of such a service could sign in here with the tokens of its users.
const AUDIENCE: (&str, &str) =
    ("sasl.oauthbearer.expected.audience", "sasl.oauthbearer.allow.unverified.audience");
/// The same for who issued it. The keys say that already, unless several authorities share them, so listeners without it still work.
const ISSUER: (&str, &str) = ("sasl.oauthbearer.expected.issuer", "sasl.oauthbearer.allow.unverified.issuer");

/// Refuses a listener that takes signed tokens for any service without being told to. Warns of one that takes those of any issuer.
fn check_expectations(own: &ListenerProperties) -> Result<(), SecurityError> {
    let is_missing = |(expected, unverified): (&str, &str)| {
        let is_told = own.is_true(unverified);
        own.list(expected).is_empty() && !is_told
    };
    if is_missing(AUDIENCE) {
        let (expected, unverified) = AUDIENCE;
        let message = format!(
            "is missing: the authority may also sign tokens for other services. Set the audience that tokens for this cluster have, or \
             accept tokens for any audience with {unverified}=true"
        );
        return Err(SecurityError::new(expected, message));
    }
    if is_missing(ISSUER) {
        static ANY_ISSUER: LogLimit = LogLimit::of_events();
        if let Some(left_out) = ANY_ISSUER.line(&()) {
            tracing::warn!(
                left_out,
                "OAUTHBEARER accepts tokens from any issuer whose key is at {KEYS_URL}: set {}, or {}=true \
                 if that is intended",
                ISSUER.0,
                ISSUER.1
            );
        }
    }
    Ok(())
}

/// SASL on one listener. Holds secrets; what prints it does not.
#[derive(Debug, Default)]
pub struct SaslSettings {
    /// Offered mechanisms, in the order of `sasl.enabled.mechanisms`, each with its `connections.max.reauth.ms` (0: never).
    pub mechanisms: Vec<(Mechanism, i64)>,
    /// Users of PLAIN.
    pub plain: PlainUsers,
    /// Judge of OAUTHBEARER's tokens.
    pub tokens: Option<TokenValidator>,
    /// `sasl.server.max.receive.size`: longest message before a client is known, in bytes.
    pub receive_bytes_max: usize,
    /// `connection.failed.authentication.delay.ms`: how long a refused client waits for the news.
    pub failure_delay: Duration,
}

impl SaslSettings {
    /// Reads a listener's properties; `keys` are the keys of the authority, where its URL is set.
    pub fn read(
        properties: &ListenerProperties,
        keys: Option<&Arc<AuthorityKeys>>,
    ) -> Result<Self, SecurityError> {
        let mut settings = Self {
            receive_bytes_max: usize::try_from(properties.number("sasl.server.max.receive.size"))
                .unwrap_or(usize::MAX),
            failure_delay: Duration::from_millis(
                u64::try_from(properties.number("connection.failed.authentication.delay.ms")).unwrap_or(0),
            ),
            ..Self::default()
        };
        for name in properties.list("sasl.enabled.mechanisms") {
            let Some(mechanism) = Mechanism::from_name(name) else {
                // Kafka's default is Kerberos alone; a list that names it beside others still works for the others.
                continue;
            };
            settings.add(mechanism, properties, keys)?;
        }
        if settings.mechanisms.is_empty() {
            let known = Mechanism::ALL.map(Mechanism::name).join(", ");
            return Err(SecurityError::new(
                "sasl.enabled.mechanisms",
                format!("contains no supported mechanism: use {known}"),
            ));
        }
        Ok(settings)
    }

    fn add(
        &mut self,
        mechanism: Mechanism,
        properties: &ListenerProperties,
        keys: Option<&Arc<AuthorityKeys>>,
    ) -> Result<(), SecurityError> {
        if self.mechanisms.iter().any(|(known, _)| *known == mechanism) {
            return Ok(());
        }
        let jaas = server_jaas(properties, mechanism)?;
        let own = properties.of_mechanism(mechanism);
        match mechanism {
            Mechanism::Plain => {
                let jaas = jaas.ok_or_else(|| {
                    SecurityError::new(
                        "sasl.jaas.config",
                        "PLAIN needs a list of users: set listener.name.<listener>.plain.sasl.jaas.config",
                    )
                })?;
                self.plain = PlainUsers::from_jaas(&jaas);
            }
            Mechanism::OauthBearer => {
                // Where a file is only looked at, nobody fetches keys: then no token is taken, and none unsigned.
                let named = own.set(KEYS_URL).map(|_| Arc::default());
                let keys = keys.cloned().or(named);
                if keys.is_none() && !own.is_true(UNSIGNED_TOKENS) {
                    let message = format!(
                        "is missing: OAUTHBEARER needs the keys of the authority that signs the tokens. Set \
                         it, or remove OAUTHBEARER from sasl.enabled.mechanisms. For tests, you can set \
                         {UNSIGNED_TOKENS}=true: then anyone can authenticate as any user"
                    );
                    return Err(SecurityError::new(KEYS_URL, message));
                }
                if keys.is_some() {
                    check_expectations(&own)?;
                }
                self.tokens = Some(TokenValidator::new(&own, &jaas.unwrap_or_default(), keys));
            }
            // Users are in the metadata.
            Mechanism::ScramSha256 | Mechanism::ScramSha512 => {}
        }
        self.mechanisms.push((mechanism, own.number("connections.max.reauth.ms")));
        Ok(())
    }

    /// The names of the mechanisms.
    pub fn mechanism_names(&self) -> impl Iterator<Item = &'static str> {
        self.mechanisms.iter().map(|(mechanism, _)| mechanism.name())
    }

    /// How long a login lasts (KIP-368): until its token expires, and at most `connections.max.reauth.ms`. `None`: for ever.
    pub fn lifetime_ms(&self, mechanism: Mechanism, expires_at_ms: Option<i64>, now_ms: i64) -> Option<i64> {
        let by_setting = self.reauth_ms(mechanism).filter(|reauth_ms| *reauth_ms > 0);
        let by_token = expires_at_ms.map(|expires_at_ms| expires_at_ms.saturating_sub(now_ms).max(0));
        by_setting.into_iter().chain(by_token).min()
    }

    /// `connections.max.reauth.ms` of a mechanism; `None`: it is not offered.
    pub fn reauth_ms(&self, mechanism: Mechanism) -> Option<i64> {
        self.mechanisms.iter().find(|(known, _)| *known == mechanism).map(|(_, reauth_ms)| *reauth_ms)
    }
}

/// The JAAS line of a mechanism; one that names another mechanism's module is none.
fn server_jaas(properties: &ListenerProperties, mechanism: Mechanism) -> Result<Option<Jaas>, SecurityError> {
    let own = properties.of_mechanism(mechanism);
    let Some(text) = own.set("sasl.jaas.config") else { return Ok(None) };
    let jaas = Jaas::parse(text).map_err(|error| SecurityError::new("sasl.jaas.config", error))?;
    Ok(Some(jaas).filter(|jaas| jaas.is_module(mechanism.login_module())))
}

/// How somebody authenticates to a listener.
#[derive(Debug, Clone)]
pub struct ClientLogin {
    /// By what.
    pub mechanism: Mechanism,
    /// The user name. Empty for OAUTHBEARER, because the token contains it.
    pub user: String,
    /// With what: a password, or a token.
    pub password: Secret,
    /// The user is the id of a delegation token, the password its HMAC.
    pub by_token: bool,
}

const INTER_BROKER: &str = "sasl.mechanism.inter.broker.protocol";
const CONTROLLER: &str = "sasl.mechanism.controller.protocol";
const JAAS: &str = "sasl.jaas.config";

impl ClientLogin {
    /// `sasl.mechanism.inter.broker.protocol` and the user of that mechanism's JAAS line on the brokers' listener.
    pub fn read(properties: &ListenerProperties) -> Result<Self, SecurityError> {
        let name = properties.get(INTER_BROKER);
        let mechanism = Mechanism::from_name(name)
            .filter(|mechanism| *mechanism != Mechanism::OauthBearer)
            .ok_or_else(|| {
            let message = format!("{name} is not supported between brokers: use PLAIN or SCRAM");
            SecurityError::new(INTER_BROKER, message)
        })?;
        Self::of_line(properties, mechanism)
    }

    /// As [`Self::read`], for the gRPC listener: `sasl.mechanism.controller.protocol`. Users of SCRAM are in the metadata, which
    /// controllers that start have yet to agree on: they cannot let each other in by it.
    pub fn of_node(properties: &ListenerProperties) -> Result<Self, SecurityError> {
        let name = properties.set(CONTROLLER).or_else(|| properties.set(INTER_BROKER)).unwrap_or("nothing");
        match Mechanism::from_name(name) {
            Some(Mechanism::Plain) => Self::of_line(properties, Mechanism::Plain),
            _ => {
                let message = format!(
                    "{name} is not supported between controllers: use PLAIN, or certificates (SSL). \
                             SCRAM users are stored in the cluster metadata, which controllers can read only \
                             after they have connected to each other"
                );
                Err(SecurityError::new(CONTROLLER, message))
            }
        }
    }

    /// By the properties of Kafka's clients.
    pub fn of_client(properties: &ListenerProperties) -> Result<Self, SecurityError> {
        const MECHANISM: &str = "sasl.mechanism";
        const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
        let name = properties.set(MECHANISM).unwrap_or("GSSAPI");
        let mechanism = Mechanism::from_name(name).ok_or_else(|| {
            let known = Mechanism::ALL.map(Mechanism::name).join(", ");
            SecurityError::new(MECHANISM, format!("unknown mechanism {name}: use {known}"))
        })?;
        if mechanism != Mechanism::OauthBearer {
            return Self::of_line(properties, mechanism);
        }
        let file = properties.set(TOKEN_URL).and_then(|url| url.strip_prefix("file:"));
        let file = file.ok_or_else(|| {
            SecurityError::new(TOKEN_URL, "is missing: specify the file containing the token as file:///PATH")
        })?;
        let token = crate::small_file::read(file.strip_prefix("//").unwrap_or(file))
            .map_err(|error| SecurityError::new(TOKEN_URL, format!("{file}: {error}")))?;
        let password = Secret::new(String::from_utf8_lossy(&token).trim());
        Ok(Self { mechanism, user: String::new(), password, by_token: false })
    }

    fn of_line(properties: &ListenerProperties, mechanism: Mechanism) -> Result<Self, SecurityError> {
        let jaas = server_jaas(properties, mechanism)?.unwrap_or_default();
        let (Some(user), Some(password)) = (jaas.option("username"), jaas.option("password")) else {
            let message = format!(
                "the {mechanism} setting needs a username and password, which brokers use to authenticate to each other"
            );
            return Err(SecurityError::new(JAAS, message));
        };
        let by_token = jaas.option("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"));
        Ok(Self { mechanism, user: user.to_owned(), password: Secret::new(password), by_token })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(pairs: &[(&str, &str)]) -> ListenerProperties {
        let all = pairs.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
        ListenerProperties::new(Arc::new(all), "TLS")
    }

    const PLAIN: (&str, &str) = (
        "listener.name.tls.plain.sasl.jaas.config",
        "a.PlainLoginModule required username=\"broker\" password=\"b\" user_broker=\"b\";",
    );

    #[test]
    fn mechanisms_and_their_times_are_read() {
        let settings = SaslSettings::read(
            &properties(&[
                ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,GSSAPI"),
                PLAIN,
                ("listener.name.tls.plain.connections.max.reauth.ms", "5000"),
            ]),
            None,
        )
        .unwrap();
        assert_eq!(settings.mechanisms, [(Mechanism::Plain, 5000), (Mechanism::ScramSha256, 0)]);
        assert_eq!(settings.receive_bytes_max, 524_288);
        assert_eq!(settings.failure_delay, Duration::from_millis(100));
        assert!(settings.plain.authenticate(b"\0broker\0b").is_ok());
    }

    #[test]
    fn what_is_missing_is_named() {
        let error = SaslSettings::read(&properties(&[]), None).unwrap_err();
        assert_eq!(error.property, "sasl.enabled.mechanisms");
        let error =
            SaslSettings::read(&properties(&[("sasl.enabled.mechanisms", "PLAIN")]), None).unwrap_err();
        assert_eq!(error.property, "sasl.jaas.config");
    }

    /// Wherever the mechanism comes from: a listener that only inherits it is no exception.
    #[test]
    fn oauthbearer_without_keys_is_refused_unless_unsigned_tokens_are_asked_for() {
        let mechanism = ("sasl.enabled.mechanisms", "OAUTHBEARER");
        let error = SaslSettings::read(&properties(&[mechanism]), None).unwrap_err();
        assert_eq!(error.property, KEYS_URL);
        for name in [UNSIGNED_TOKENS.to_owned(), format!("listener.name.tls.{UNSIGNED_TOKENS}")] {
            assert!(SaslSettings::read(&properties(&[mechanism, (&name, "false")]), None).is_err());
            assert!(SaslSettings::read(&properties(&[mechanism, (&name, "true")]), None).is_ok());
        }
        let [audience, issuer] = [AUDIENCE, ISSUER].map(|(expected, _)| (expected, "x"));
        let expected = [mechanism, audience, issuer];
        assert!(SaslSettings::read(&properties(&expected), Some(&Arc::default())).is_ok());
        // As Kafka names them.
        let url = ("listener.name.tls.oauthbearer.sasl.oauthbearer.jwks.endpoint.url", "file:///keys");
        assert!(SaslSettings::read(&properties(&[mechanism, audience, issuer, url]), None).is_ok());
        assert!(SaslSettings::read(&properties(&[mechanism, url]), None).is_err());
    }

    #[test]
    fn signed_tokens_have_an_audience_unless_all_are_asked_for() {
        let mechanism = ("sasl.enabled.mechanisms", "OAUTHBEARER");
        let read = |pairs: &[(&str, &str)]| {
            let pairs: Vec<_> = [mechanism].iter().chain(pairs).copied().collect();
            SaslSettings::read(&properties(&pairs), Some(&Arc::default())).map(drop)
        };
        let ((missing, unverified), issuer) = (AUDIENCE, (ISSUER.0, "x"));
        let own = format!("listener.name.tls.oauthbearer.{unverified}");
        assert_eq!(read(&[issuer]).unwrap_err().property, missing);
        assert_eq!(read(&[issuer, (missing, " ,")]).unwrap_err().property, missing);
        assert_eq!(read(&[issuer, (unverified, "false")]).unwrap_err().property, missing);
        assert!(read(&[issuer, (unverified, "true")]).is_ok());
        assert!(read(&[issuer, (&own, "true")]).is_ok());
        assert!(read(&[issuer, (missing, "x")]).is_ok());
        assert!(read(&[(missing, "x")]).is_ok(), "a listener of an older version goes on");
    }

    #[test]
    fn a_broker_logs_in_by_the_line_of_its_mechanism() {
        const MECHANISM: &str = "sasl.mechanism.inter.broker.protocol";
        let login = ClientLogin::read(&properties(&[(MECHANISM, "PLAIN"), PLAIN])).unwrap();
        assert_eq!((login.user.as_str(), login.password.expose()), ("broker", "b"));
        assert!(ClientLogin::read(&properties(&[PLAIN])).is_err());
        assert!(ClientLogin::read(&properties(&[(MECHANISM, "SCRAM-SHA-512"), PLAIN])).is_err());
    }
}
