//! TLS 1.2 and 1.3 with rustls, configured with Kafka's `ssl.*` properties.

pub(crate) mod anonymous;
mod chains;
mod clients;
pub mod cryptography;
mod jks;
mod pem;
mod store;
pub(super) mod unchecked;
mod unnamed;
mod version1;

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::server::danger::ClientCertVerifier;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore, ServerConfig, SupportedProtocolVersion};

use super::SecurityError;
use super::properties::ListenerProperties;
use super::protocol::SecurityProtocol;
pub use store::files;

const CLIENT_AUTH: &str = "ssl.client.auth";
const PROTOCOLS: &str = "ssl.enabled.protocols";
const CIPHERS: &str = "ssl.cipher.suites";

/// Which `ssl.client.auth` counts for a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientAuth {
    /// The listener's own, or the one for all.
    OfAll,
    /// The listener's own alone: its clients have another way to say who they are.
    OfListenerAlone,
}

impl From<SecurityProtocol> for ClientAuth {
    /// As in Kafka: SASL clients are asked for certificates only where the listener itself says so.
    fn from(protocol: SecurityProtocol) -> Self {
        if protocol.uses_sasl() { Self::OfListenerAlone } else { Self::OfAll }
    }
}

/// The certificates, DER, that a listener shows to clients; none if no key store is set. Fails if the listener could not start with it,
/// for example because the key is missing.
pub fn own_certificates(properties: &ListenerProperties) -> Result<Vec<Vec<u8>>, SecurityError> {
    let material = store::key_material(properties)?;
    Ok(material
        .into_iter()
        .flat_map(|material| material.chain)
        .map(|certificate| certificate.to_vec())
        .collect())
}

/// Whether what properties say of TLS is known here; no file is read.
pub(super) fn check(properties: &ListenerProperties) -> Result<(), SecurityError> {
    provider(properties)?;
    versions(properties).map(drop)
}

/// What a listener answers TLS clients with.
pub fn server_config(
    properties: &ListenerProperties,
    client_auth: ClientAuth,
) -> Result<Arc<ServerConfig>, SecurityError> {
    let provider = provider(properties)?;
    let material = store::key_material(properties)?.ok_or_else(|| {
        SecurityError::new(
            "ssl.keystore.location",
            "is missing: a TLS listener needs a key store, or ssl.keystore.key and ssl.keystore.certificate.chain",
        )
    })?;
    let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions(properties)?)
        .map_err(|error| SecurityError::new(PROTOCOLS, error.to_string()))?;
    let verifier = client_verifier(properties, client_auth, Arc::clone(&provider))?;
    let asks_for_certificates = verifier.is_some();
    let builder = match verifier {
        Some(verifier) => builder.with_client_cert_verifier(verifier),
        None => builder.with_no_client_auth(),
    };
    let mut config = builder.with_cert_resolver(Arc::new(own(material, &provider)?));
    if asks_for_certificates {
        // Nobody looks at the certificate of a client that resumes a session: it would still get in after its certificate has expired.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
    }
    Ok(Arc::new(config))
}

/// When a certificate expires, in milliseconds since 1970; `None`: it cannot be read.
pub(super) fn expires_at_ms(certificate: &CertificateDer<'_>) -> Option<i64> {
    // It is valid until the end of its last second.
    version1::last_second(certificate)?.checked_add(1)?.checked_mul(1000)
}

/// How a client's certificate is checked; `None`: it is not asked for.
fn client_verifier(
    properties: &ListenerProperties,
    client_auth: ClientAuth,
    provider: Arc<CryptoProvider>,
) -> Result<Option<Arc<dyn ClientCertVerifier>>, SecurityError> {
    let wanted = match client_auth {
        ClientAuth::OfAll => properties.get(CLIENT_AUTH),
        ClientAuth::OfListenerAlone => properties.own(CLIENT_AUTH).unwrap_or("none"),
    };
    let required = match wanted.to_ascii_lowercase().as_str() {
        "required" => true,
        "requested" => false,
        _ => return Ok(None),
    };
    let verifier = clients::verifier(Arc::new(roots(properties)?), provider, required);
    verifier.map(Some).map_err(|error| SecurityError::new("ssl.truststore.location", error.to_string()))
}

/// Whether a listener that nodes use among themselves can ask for certificates: each node has to accept what the others show, and they
/// show the same kind of certificate as this one.
pub(super) fn check_own(
    properties: &ListenerProperties,
    client_auth: ClientAuth,
) -> Result<(), SecurityError> {
    let verifier = client_verifier(properties, client_auth, provider(properties)?)?;
    let Some(verifier) = verifier.filter(|verifier| verifier.client_auth_mandatory()) else { return Ok(()) };
    let chain = store::key_material(properties)?.map(|material| material.chain).unwrap_or_default();
    let Some((own, authorities)) = chain.split_first() else { return Ok(()) };
    let accepted = verifier.verify_client_cert(own, authorities, UnixTime::now());
    accepted.map(drop).map_err(|error| {
        let message = format!(
            "the nodes could not connect to each other: this node's certificate is refused ({error})"
        );
        SecurityError::new(CLIENT_AUTH, message)
    })
}

/// What this broker calls others with.
pub fn client_config(properties: &ListenerProperties) -> Result<Arc<ClientConfig>, SecurityError> {
    let provider = provider(properties)?;
    let roots = Arc::new(roots(properties)?);
    let builder = ClientConfig::builder_with_provider(Arc::clone(&provider))
        .with_protocol_versions(&versions(properties)?)
        .map_err(|error| SecurityError::new(PROTOCOLS, error.to_string()))?;
    let builder = if properties.is_empty("ssl.endpoint.identification.algorithm") {
        let verifier = unnamed::UnnamedVerifier::new(roots, Arc::clone(&provider))
            .map_err(|error| SecurityError::new("ssl.truststore.location", error.to_string()))?;
        builder.dangerous().with_custom_certificate_verifier(verifier)
    } else {
        builder.with_root_certificates(roots)
    };
    let mut config = match store::key_material(properties)? {
        Some(material) => builder.with_client_cert_resolver(Arc::new(own(material, &provider)?)),
        None => builder.with_no_client_auth(),
    };
    // For the same reason as in `server_config`: a server has to show a valid certificate each time.
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
}

/// What this node shows of itself, once its key is found to be the certificate's.
fn own(material: store::KeyMaterial, provider: &CryptoProvider) -> Result<SingleCertAndKey, SecurityError> {
    let fail = |message: String| SecurityError::new("ssl.keystore.location", message);
    let key =
        provider.key_provider.load_private_key(material.key).map_err(|error| fail(error.to_string()))?;
    let certificate = material.chain.first().ok_or_else(|| fail("contains no certificate".to_owned()))?;
    let belongs = |public: &[u8]| version1::public_key(certificate).is_some_and(|known| known == public);
    if key.public_key().is_some_and(|public| !belongs(&public)) {
        return Err(fail("the private key does not belong to the first certificate".to_owned()));
    }
    Ok(CertifiedKey::new(material.chain, key).into())
}

/// The trusted authorities: those that are set, or the system's.
pub fn roots(properties: &ListenerProperties) -> Result<RootCertStore, SecurityError> {
    const LOCATION: &str = "ssl.truststore.location";
    let mut roots = RootCertStore::empty();
    match store::trusted(properties)? {
        Some(all) => {
            for certificate in all {
                roots.add(certificate).map_err(|error| {
                    SecurityError::new(LOCATION, format!("a certificate cannot be used: {error}"))
                })?;
            }
        }
        None => {
            roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        }
    }
    if roots.is_empty() {
        return Err(SecurityError::new(
            LOCATION,
            "is missing, and the system has no certificate authorities of its own",
        ));
    }
    Ok(roots)
}

fn versions(
    properties: &ListenerProperties,
) -> Result<Vec<&'static SupportedProtocolVersion>, SecurityError> {
    let mut versions = Vec::new();
    for name in properties.list(PROTOCOLS) {
        versions.push(match name {
            "TLSv1.2" => &rustls::version::TLS12,
            "TLSv1.3" => &rustls::version::TLS13,
            other => {
                let message = format!("{other} is not supported; use TLSv1.2, TLSv1.3, or both");
                return Err(SecurityError::new(PROTOCOLS, message));
            }
        });
    }
    Ok(versions)
}

/// The cryptography, with the cipher suites that are set. Given by hand: another crate of the process may bring its own.
fn provider(properties: &ListenerProperties) -> Result<Arc<CryptoProvider>, SecurityError> {
    let mut provider = cryptography::provider();
    let wanted = properties.list(CIPHERS);
    if !wanted.is_empty() {
        // The names of TLS 1.3 have a number more here than elsewhere.
        let named = |suite: &rustls::SupportedCipherSuite| {
            let name = format!("{:?}", suite.suite()).replace("TLS13_", "TLS_");
            wanted.contains(&name.as_str())
        };
        provider.cipher_suites.retain(named);
        if provider.cipher_suites.is_empty() {
            return Err(SecurityError::new(CIPHERS, "contains no supported cipher suite"));
        }
    }
    Ok(Arc::new(provider))
}

#[cfg(test)]
#[path = "resumption_tests.rs"]
mod tests;
