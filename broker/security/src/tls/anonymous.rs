//! TLS without certificates, for nodes that then prove their cluster secret over it (`cluster_secret`).
//!
//! This alone says nothing about who is at the other end. It gives both ends a value that no other connection has (RFC 9266). Somebody in
//! the middle has two connections with two different values, so a proof over one of them is worthless on the other.

use std::io;
use std::sync::{Arc, LazyLock};

use ring::rand::SystemRandom;
use ring::signature::Ed25519KeyPair;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::ring::{default_provider, sign::any_eddsa_type};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::TLS13;
use rustls::{ClientConfig, ConnectionCommon, DigitallySignedStruct, Error, ServerConfig, SignatureScheme};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

/// The value that belongs to one connection.
pub(crate) type Binding = [u8; 32];

static CLIENT: LazyLock<Result<Arc<ClientConfig>, Error>> = LazyLock::new(|| {
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[&TLS13])?;
    let mut config =
        builder.dangerous().with_custom_certificate_verifier(Arc::new(Anybody)).with_no_client_auth();
    config.resumption = rustls::client::Resumption::disabled();
    Ok(Arc::new(config))
});

static SERVER: LazyLock<Result<Arc<ServerConfig>, Error>> = LazyLock::new(|| {
    // TLS needs a key and a certificate, although nobody looks at them.
    let key =
        Ed25519KeyPair::generate_pkcs8(&SystemRandom::new()).map_err(|_| Error::FailedToGetRandomBytes)?;
    let key =
        CertifiedKey::new(vec![vec![0].into()], any_eddsa_type(&PrivatePkcs8KeyDer::from(key.as_ref()))?);
    let builder = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_protocol_versions(&[&TLS13])?;
    let mut config = builder.with_no_client_auth().with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    config.send_tls13_tickets = 0;
    Ok(Arc::new(config))
});

/// The caller's side of the handshake.
pub(crate) async fn connect<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
) -> io::Result<(client::TlsStream<S>, Binding)> {
    let name = ServerName::try_from("node").map_err(io::Error::other)?;
    let stream = TlsConnector::from(CLIENT.clone().map_err(io::Error::other)?).connect(name, stream).await?;
    let binding = binding(stream.get_ref().1)?;
    Ok((stream, binding))
}

/// The server's side.
pub(crate) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
    stream: S,
) -> io::Result<(server::TlsStream<S>, Binding)> {
    let stream = TlsAcceptor::from(SERVER.clone().map_err(io::Error::other)?).accept(stream).await?;
    let binding = binding(stream.get_ref().1)?;
    Ok((stream, binding))
}

fn binding<Side>(connection: &ConnectionCommon<Side>) -> io::Result<Binding> {
    connection
        .export_keying_material(Binding::default(), b"EXPORTER-Channel-Binding", None)
        .map_err(io::Error::other)
}

#[derive(Debug)]
struct Anybody;

impl ServerCertVerifier for Anybody {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(Error::General("nodes use TLS 1.3".to_owned()))
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ED25519]
    }
}
