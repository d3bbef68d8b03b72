//! Loads keys, certificates and trusted authorities from PEM, PKCS#12 or JKS, as Kafka's `ssl.keystore.*` and `ssl.truststore.*`
//! say.

use std::path::{Path, PathBuf};

use p12_keystore::{KeyStoreEntry, Pkcs12ImportPolicy};
use pkcs8::EncryptedPrivateKeyInfoRef;
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, PrivatePkcs1KeyDer, PrivatePkcs8KeyDer, PrivateSec1KeyDer,
};

use super::{jks, pem};
use crate::SecurityError;
use crate::properties::ListenerProperties;

/// What a binary store holds.
#[derive(Default)]
pub(super) struct KeyStore {
    /// PKCS#8.
    pub(super) key: Option<Vec<u8>>,
    pub(super) chain: Vec<Vec<u8>>,
    pub(super) trusted: Vec<Vec<u8>>,
}

/// What a node shows of itself.
pub(super) struct KeyMaterial {
    pub(super) key: PrivateKeyDer<'static>,
    pub(super) chain: Vec<CertificateDer<'static>>,
}

/// The files that a listener's TLS is made of: what a reload looks at.
pub fn files(properties: &ListenerProperties) -> Vec<PathBuf> {
    ["ssl.keystore.location", "ssl.truststore.location"]
        .into_iter()
        .filter_map(|name| properties.set(name).map(PathBuf::from))
        .collect()
}

/// The key and certificates of a listener; `None` when none are set.
pub(super) fn key_material(properties: &ListenerProperties) -> Result<Option<KeyMaterial>, SecurityError> {
    const LOCATION: &str = "ssl.keystore.location";
    const CHAIN: &str = "ssl.keystore.certificate.chain";
    const KEY: &str = "ssl.keystore.key";
    let key_password = properties.set("ssl.key.password");
    if let Some(chain) = properties.set(CHAIN) {
        let Some(key) = properties.set(KEY) else {
            return Err(SecurityError::new(
                KEY,
                "is missing: it is required with ssl.keystore.certificate.chain",
            ));
        };
        let chain = certificates(CHAIN, chain)?;
        return Ok(Some(KeyMaterial { key: private_key(KEY, key, key_password)?, chain }));
    }
    if properties.set(KEY).is_some() {
        return Err(SecurityError::new(CHAIN, "is missing: it is required with ssl.keystore.key"));
    }
    let Some(location) = properties.set(LOCATION) else { return Ok(None) };
    let bytes = read(properties, LOCATION, location)?;
    if is_pem(properties.get("ssl.keystore.type")) {
        let text = utf8(LOCATION, bytes)?;
        let chain = certificates(LOCATION, &text)?;
        return Ok(Some(KeyMaterial { key: private_key(LOCATION, &text, key_password)?, chain }));
    }
    let password = properties.set("ssl.keystore.password");
    let store = open(&bytes, password, key_password.or(password))
        .map_err(|message| SecurityError::new(LOCATION, format!("{location}: {message}")))?;
    let key = store.key.ok_or_else(|| {
        SecurityError::new(LOCATION, format!("{location} contains no private key that can be opened"))
    })?;
    let key = PrivatePkcs8KeyDer::from(key).into();
    Ok(Some(KeyMaterial { key, chain: store.chain.into_iter().map(CertificateDer::from).collect() }))
}

/// Authorities that a listener trusts; `None` when none are set.
pub(super) fn trusted(
    properties: &ListenerProperties,
) -> Result<Option<Vec<CertificateDer<'static>>>, SecurityError> {
    const LOCATION: &str = "ssl.truststore.location";
    const CERTIFICATES: &str = "ssl.truststore.certificates";
    if let Some(text) = properties.set(CERTIFICATES) {
        return certificates(CERTIFICATES, text).map(Some);
    }
    let Some(location) = properties.set(LOCATION) else { return Ok(None) };
    let bytes = read(properties, LOCATION, location)?;
    if is_pem(properties.get("ssl.truststore.type")) {
        return certificates(LOCATION, &utf8(LOCATION, bytes)?).map(Some);
    }
    let store = open(&bytes, properties.set("ssl.truststore.password"), None)
        .map_err(|message| SecurityError::new(LOCATION, format!("{location}: {message}")))?;
    if store.trusted.is_empty() {
        return Err(SecurityError::new(LOCATION, format!("{location} contains no trusted certificate")));
    }
    Ok(Some(store.trusted.into_iter().map(CertificateDer::from).collect()))
}

fn is_pem(store_type: &str) -> bool {
    store_type.eq_ignore_ascii_case("PEM")
}

fn read(
    properties: &ListenerProperties,
    property: &'static str,
    location: &str,
) -> Result<Vec<u8>, SecurityError> {
    let fail = |error: String| SecurityError::new(property, format!("cannot read {location}: {error}"));
    if properties.is_written_by_clients(Path::new(location)) {
        return Err(fail("clients can write to files in the log directories".to_owned()));
    }
    crate::small_file::read(location).map_err(|error| fail(error.to_string()))
}

fn utf8(property: &'static str, bytes: Vec<u8>) -> Result<String, SecurityError> {
    String::from_utf8(bytes)
        .map_err(|_| SecurityError::new(property, "is not a text file: set the store type"))
}

fn certificates(property: &'static str, text: &str) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    let blocks = pem::parse(text).map_err(|message| SecurityError::new(property, message))?;
    let all: Vec<_> = blocks
        .into_iter()
        .filter(|block| {
            matches!(block.label.as_str(), "CERTIFICATE" | "X509 CERTIFICATE" | "TRUSTED CERTIFICATE")
        })
        .map(|block| CertificateDer::from(block.bytes))
        .collect();
    if all.is_empty() {
        return Err(SecurityError::new(property, "contains no certificate"));
    }
    Ok(all)
}

fn private_key(
    property: &'static str,
    text: &str,
    password: Option<&str>,
) -> Result<PrivateKeyDer<'static>, SecurityError> {
    let fail = |message: &str| SecurityError::new(property, message);
    let blocks = pem::parse(text).map_err(|message| fail(&message))?;
    let block = blocks
        .into_iter()
        .find(|block| block.label.ends_with("PRIVATE KEY"))
        .ok_or_else(|| fail("contains no private key"))?;
    match block.label.as_str() {
        "PRIVATE KEY" => Ok(PrivatePkcs8KeyDer::from(block.bytes).into()),
        "RSA PRIVATE KEY" => Ok(PrivatePkcs1KeyDer::from(block.bytes).into()),
        "EC PRIVATE KEY" => Ok(PrivateSec1KeyDer::from(block.bytes).into()),
        "ENCRYPTED PRIVATE KEY" => {
            let password = password.ok_or_else(|| fail("contains an encrypted key: set ssl.key.password"))?;
            let info = EncryptedPrivateKeyInfoRef::try_from(&block.bytes[..])
                .map_err(|error| fail(&format!("contains an encrypted key that cannot be read: {error}")))?;
            let opened = info
                .decrypt(password)
                .map_err(|error| fail(&format!("cannot decrypt the key with ssl.key.password: {error}")))?;
            Ok(PrivatePkcs8KeyDer::from(opened.as_bytes().to_vec()).into())
        }
        other => Err(fail(&format!("contains a key of unknown type {other}"))),
    }
}

/// Opens a binary store of either format, as Java does whatever the type says.
fn open(bytes: &[u8], password: Option<&str>, key_password: Option<&str>) -> Result<KeyStore, String> {
    if jks::is_jks(bytes) {
        return jks::parse(bytes, password, key_password);
    }
    let password = password.ok_or("a PKCS#12 store needs its password")?;
    let opened = p12_keystore::KeyStore::from_pkcs12(bytes, password, Pkcs12ImportPolicy::Relaxed)
        .map_err(|error| format!("cannot open the PKCS#12 store: {error}"))?;
    let mut store = KeyStore::default();
    if let Some((_, chain)) = opened.private_key_chain() {
        store.key = Some(chain.key().as_der().to_vec());
        store.chain = chain.certs().iter().map(|certificate| certificate.as_der().to_vec()).collect();
    }
    for (_, entry) in opened.entries() {
        if let KeyStoreEntry::Certificate(certificate) = entry {
            store.trusted.push(certificate.as_der().to_vec());
        }
    }
    Ok(store)
}

#[cfg(test)]
#[path = "store_tests.rs"]
mod tests;
