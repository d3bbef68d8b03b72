//! Verifies client certificates: as rustls does, but with the key usage of authorities, and with certificates of version 1.

use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};

use super::{chains, version1};

#[derive(Debug)]
struct Verifier {
    /// For certificates of version 3.
    newer: Arc<dyn ClientCertVerifier>,
    roots: Arc<RootCertStore>,
    algorithms: WebPkiSupportedAlgorithms,
}

/// Asks clients for certificates of these authorities.
pub(super) fn verifier(
    roots: Arc<RootCertStore>,
    provider: Arc<CryptoProvider>,
    is_required: bool,
) -> Result<Arc<dyn ClientCertVerifier>, rustls::server::VerifierBuilderError> {
    let algorithms = provider.signature_verification_algorithms;
    let newer = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider);
    let newer = if is_required { newer } else { newer.allow_unauthenticated() };
    Ok(Arc::new(Verifier { newer: newer.build()?, roots, algorithms }))
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.newer.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.newer.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        sent: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if version1::is_version1(certificate) {
            version1::verify(certificate, sent, &self.roots, now, &self.algorithms)?;
            return Ok(ClientCertVerified::assertion());
        }
        // rustls would follow every way through what the client has sent.
        let mut refused = None;
        for chain in chains::to_trusted(certificate, sent, &self.roots) {
            // rustls does not look at the key usage of authorities.
            if !chain.iter().all(|authority| version1::key_may_sign(authority)) {
                continue;
            }
            match self.newer.verify_client_cert(certificate, &chain, now) {
                Ok(verified) => return Ok(verified),
                Err(error) => refused = Some(error),
            }
        }
        // Without a chain, rustls says what is wrong with the certificate itself.
        refused.map_or_else(|| self.newer.verify_client_cert(certificate, &[], now), Err)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if version1::is_version1(certificate) {
            return version1::verify_tls12_signature(message, certificate, signed, &self.algorithms);
        }
        self.newer.verify_tls12_signature(message, certificate, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if version1::is_version1(certificate) {
            return version1::verify_tls13_signature(message, certificate, signed, &self.algorithms);
        }
        self.newer.verify_tls13_signature(message, certificate, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.newer.supported_verify_schemes()
    }
}

#[cfg(test)]
#[path = "clients_tests.rs"]
mod tests;
