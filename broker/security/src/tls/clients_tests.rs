//! What a client can cost that sends certificates of its own making.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType, IsCa, KeyPair};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm};

use super::*;
use crate::properties::ListenerProperties;
use crate::tls::{ClientAuth, check_own, cryptography};

/// Any signature algorithm, which counts how often it is used.
#[derive(Debug)]
struct Counting(&'static dyn SignatureVerificationAlgorithm, &'static AtomicUsize);

impl SignatureVerificationAlgorithm for Counting {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        self.1.fetch_add(1, Ordering::Relaxed);
        self.0.verify_signature(key, message, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}

type Authority = CertifiedIssuer<'static, KeyPair>;

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::new([]).unwrap();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn authority(name: &str) -> Authority {
    CertifiedIssuer::self_signed(params(name), KeyPair::generate().unwrap()).unwrap()
}

fn below(above: &Authority, name: &str) -> Authority {
    CertifiedIssuer::signed_by(params(name), KeyPair::generate().unwrap(), above).unwrap()
}

fn client_with(key: &KeyPair, above: &Authority) -> rcgen::Certificate {
    let mut params = params("client");
    params.is_ca = IsCa::NoCa;
    params.signed_by(key, above).unwrap()
}

fn client(above: &Authority) -> CertificateDer<'static> {
    client_with(&KeyPair::generate().unwrap(), above).der().clone()
}

fn der<'a>(authorities: impl IntoIterator<Item = &'a Authority>) -> Vec<CertificateDer<'static>> {
    authorities.into_iter().map(|one| one.der().clone()).collect()
}

/// Whether a client gets in, how many signatures were checked for it, and how long that took.
fn check(
    roots: &[CertificateDer<'static>],
    certificate: &CertificateDer<'_>,
    sent: &[CertificateDer<'_>],
) -> (bool, usize, Duration) {
    let checks: &'static AtomicUsize = Box::leak(Box::default());
    let known = cryptography::provider();
    let all = known.signature_verification_algorithms.all.iter();
    let all: Vec<&'static dyn SignatureVerificationAlgorithm> =
        all.map(|one| &*Box::leak(Box::new(Counting(*one, checks))) as _).collect();
    let algorithms = WebPkiSupportedAlgorithms { all: all.leak(), ..known.signature_verification_algorithms };
    let provider = CryptoProvider { signature_verification_algorithms: algorithms, ..known };
    let mut store = RootCertStore::empty();
    for root in roots {
        store.add(root.clone()).unwrap();
    }
    let verifier = verifier(Arc::new(store), Arc::new(provider), true).unwrap();
    let began = Instant::now();
    let is_let_in = verifier.verify_client_cert(certificate, sent, UnixTime::now()).is_ok();
    (is_let_in, checks.load(Ordering::Relaxed), began.elapsed())
}

fn old(pem: &str) -> CertificateDer<'static> {
    CertificateDer::from_pem_slice(pem.as_bytes()).unwrap()
}

#[test]
fn certificates_that_a_client_made_itself_cost_few_checks() {
    let (root, forged) = (authority("root"), authority("root"));
    let many: Vec<_> = (0..100).map(|_| below(&forged, "sub")).collect();
    let (is_let_in, checks, _) = check(&der(&[root]), &client(&many[0]), &der(&many));
    assert!(!is_let_in && checks <= 10, "{checks} checks");
    // The same with a certificate of version 1, whose authority is called sub.
    let root = old(include_str!("fixtures/old/root.pem"));
    let (is_let_in, checks, _) = check(&[root], &old(include_str!("fixtures/old/below.pem")), &der(&many));
    assert!(!is_let_in && checks <= 10, "{checks} checks");
}

#[test]
fn names_that_lead_in_circles_cost_no_time() {
    let circle = authority("circle");
    let many: Vec<_> = (0..150).map(|_| below(&circle, "circle")).collect();
    let (is_let_in, checks, took) = check(&der(&[authority("root")]), &client(&circle), &der(&many));
    assert!(!is_let_in && checks == 0, "{checks} checks");
    assert!(took < Duration::from_millis(500), "{took:?}");
}

#[test]
fn a_client_may_send_more_than_it_needs() {
    let root = authority("root");
    let mut long = vec![below(&root, "1")];
    for name in ["2", "3", "4", "5", "6"] {
        let next = below(&long[0], name);
        long.insert(0, next);
    }
    let (is_let_in, checks, _) = check(&der(&[root]), &client(&long[0]), &der(&long));
    assert!(is_let_in && checks == 7, "{checks} checks");

    // An authority got a new key. Its old certificate and that of the root are sent too.
    let root = authority("root");
    let (before, now) = (below(&root, "sub"), below(&root, "sub"));
    let client = client(&now);
    let all = [before, now, root];
    assert!(check(&der(&all[2..]), &client, &der(&all)).0);
    // It is trusted itself, by its old key.
    assert!(check(&der([&all[0], &all[2]]), &client, &der(&all[1..])).0);
}

#[test]
fn an_authority_whose_key_usage_forbids_it_cannot_sign_for_clients() {
    use rcgen::KeyUsagePurpose::{DigitalSignature, KeyCertSign};
    let root = authority("root");
    for (uses, is_let_in) in
        [(vec![], true), (vec![DigitalSignature, KeyCertSign], true), (vec![DigitalSignature], false)]
    {
        let mut params = params("sub");
        params.key_usages = uses;
        let sub = CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), &root).unwrap();
        assert_eq!(check(&der([&root]), &client(&sub), &der([&sub])).0, is_let_in);
        let lower = below(&sub, "lower");
        assert_eq!(check(&der([&root]), &client(&lower), &der([&lower, &sub])).0, is_let_in);
    }
}

#[test]
fn nodes_do_not_lock_each_other_out() {
    let (root, other) = (authority("root"), authority("other"));
    let node = |trusted: &Authority, client_auth: &str| {
        let key = KeyPair::generate().unwrap();
        let pairs = [
            ("ssl.truststore.certificates", trusted.pem()),
            ("ssl.keystore.certificate.chain", client_with(&key, &root).pem()),
            ("ssl.keystore.key", key.serialize_pem()),
            ("ssl.client.auth", client_auth.to_owned()),
        ];
        let all = pairs.into_iter().map(|(name, value)| (name.to_owned(), value)).collect();
        check_own(&ListenerProperties::new(Arc::new(all), "X"), ClientAuth::OfAll)
    };
    assert_eq!(node(&root, "required"), Ok(()));
    assert_eq!(node(&other, "requested"), Ok(()));
    assert!(node(&other, "required").unwrap_err().message.contains("UnknownIssuer"));
}
