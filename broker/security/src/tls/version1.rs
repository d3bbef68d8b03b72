//! Certificates of X.509 version 1. `openssl x509 -req` creates them if it gets no extensions, and many Kafka clients have such
//! certificates. Java accepts them at the end of a chain, and so do we; rustls only supports version 3.
//!
//! The certificate itself has no extensions that could allow or forbid anything. Each authority between it and a trusted one must
//! have version 3 and the right to sign certificates. We refuse authorities with constraints that this code does not check.

use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, SubjectPublicKeyInfoDer, UnixTime};
use rustls::{CertificateError, DigitallySignedStruct, Error, PeerMisbehaved, RootCertStore};

use super::chains;
use crate::der::{INTEGER, OCTETS, OID, Reader, SEQUENCE, Value};

const BOOLEAN: u8 = 0x01;
const BITS: u8 = 0x03;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
/// \[0\]: the version, which certificates of version 1 leave out.
const VERSION: u8 = 0xa0;
/// \[3\]
const EXTENSIONS: u8 = 0xa3;
const KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x0f];

/// Whether a certificate is of version 1, and everything here applies.
pub(super) fn is_version1(certificate: &[u8]) -> bool {
    Certificate::read(certificate).is_some_and(|read| read.version == 0)
}

/// The parts of a certificate that matter here.
#[derive(Clone, Copy)]
struct Certificate<'a> {
    signed: &'a [u8],
    algorithm: &'a [u8],
    signature: &'a [u8],
    /// One less than it is called.
    version: u8,
    issuer: &'a [u8],
    /// Seconds since 1970, first and last.
    validity: (i64, i64),
    key: Value<'a>,
    extensions: Option<Value<'a>>,
}

impl<'a> Certificate<'a> {
    fn read(certificate: &'a [u8]) -> Option<Self> {
        let mut parts = Reader::new(certificate).expect(SEQUENCE)?.inner();
        let signed = parts.expect(SEQUENCE)?;
        let algorithm = parts.expect(SEQUENCE)?.content;
        let signature = bits(&parts.expect(BITS)?)?;
        let mut rest = signed.inner();
        let version = if rest.peek()? == VERSION {
            *rest.next()?.inner().expect(INTEGER)?.content.first()?
        } else {
            0
        };
        rest.expect(INTEGER)?;
        // The algorithm stands outside too, where nobody signs it.
        rest.expect(SEQUENCE).filter(|inner| inner.content == algorithm)?;
        let issuer = rest.expect(SEQUENCE)?.content;
        let mut times = rest.expect(SEQUENCE)?.inner();
        let validity = (time(&times.next()?)?, time(&times.next()?)?);
        // The subject.
        rest.expect(SEQUENCE)?;
        let key = rest.expect(SEQUENCE)?;
        let mut extensions = None;
        while let Some(more) = rest.next() {
            extensions = extensions.or(Some(more).filter(|more| more.tag == EXTENSIONS));
        }
        Some(Self { signed: signed.whole, algorithm, signature, version, issuer, validity, key, extensions })
    }

    fn check_time(&self, now: UnixTime) -> Result<(), CertificateError> {
        let now = i64::try_from(now.as_secs()).unwrap_or(i64::MAX);
        match self.validity {
            (first, _) if now < first => Err(CertificateError::NotValidYet),
            (_, last) if now > last => Err(CertificateError::Expired),
            _ => Ok(()),
        }
    }

    /// Whether it may sign certificates for clients below which so many authorities stand.
    fn is_authority(&self, below: usize) -> bool {
        self.version == 2
            && self.extensions.is_some_and(|extensions| allows_signing(&extensions, below).is_some())
    }
}

/// The walk over an authority's extensions; `None`: it may not, or says something that is not looked at here.
fn allows_signing(extensions: &Value<'_>, below: usize) -> Option<()> {
    let mut all = extensions.inner().expect(SEQUENCE)?.inner();
    let mut is_authority = false;
    while all.peek().is_some() {
        let mut parts = all.expect(SEQUENCE)?.inner();
        let id = parts.expect(OID)?.content;
        let is_critical = parts.peek() == Some(BOOLEAN) && parts.next()?.content != [0];
        let value = parts.expect(OCTETS)?.content;
        match id {
            // Basic constraints: an authority, and how many may stand below.
            [0x55, 0x1d, 0x13] => {
                let mut inner = Reader::new(value).expect(SEQUENCE)?.inner();
                is_authority = inner.expect(BOOLEAN)?.content == [0xff];
                if inner.peek().is_some() {
                    let most = inner.expect(INTEGER)?.content;
                    let most = most
                        .iter()
                        .try_fold(0usize, |sum, byte| sum.checked_mul(256)?.checked_add((*byte).into()))?;
                    (below <= most).then_some(())?;
                }
            }
            KEY_USAGE => has_certificate_signing(value).then_some(())?,
            // Constraints of names, and uses that certificates below are held to.
            [0x55, 0x1d, 0x1e | 0x25] => return None,
            _ if is_critical => return None,
            _ => {}
        }
    }
    is_authority.then_some(())
}

/// Whether the value of a key usage extension has bit 5, `keyCertSign`.
fn has_certificate_signing(value: &[u8]) -> bool {
    let uses = Reader::new(value).expect(BITS);
    uses.and_then(|uses| uses.content.get(1)).is_some_and(|first| first & 0x04 != 0)
}

/// Whether the key usage of an authority lets it sign certificates. Without that extension, it may do anything.
pub(super) fn key_may_sign(authority: &[u8]) -> bool {
    let check = || {
        let mut all = Certificate::read(authority)?.extensions?.inner().expect(SEQUENCE)?.inner();
        while all.peek().is_some() {
            let mut parts = all.expect(SEQUENCE)?.inner();
            if parts.expect(OID)?.content == KEY_USAGE {
                if parts.peek() == Some(BOOLEAN) {
                    parts.next()?;
                }
                return Some(has_certificate_signing(parts.expect(OCTETS)?.content));
            }
        }
        Some(true)
    };
    check().unwrap_or(false)
}

/// The whole bytes of a string of bits.
fn bits<'a>(value: &Value<'a>) -> Option<&'a [u8]> {
    value.content.split_first().filter(|(unused, _)| **unused == 0).map(|(_, bytes)| bytes)
}

/// `YYMMDDHHMMSSZ` with years up to 2049, or `YYYYMMDDHHMMSSZ`, in seconds since 1970.
fn time(value: &Value<'_>) -> Option<i64> {
    let digits = value.content.strip_suffix(b"Z").filter(|digits| digits.iter().all(u8::is_ascii_digit))?;
    let number = |digits: &[u8]| digits.iter().fold(0, |sum, digit| sum * 10 + i64::from(digit - b'0'));
    let (year, rest) = match (value.tag, digits.len()) {
        (UTC_TIME, 12) => {
            let (year, rest) = digits.split_at_checked(2)?;
            let year = number(year);
            (if year < 50 { 2000 + year } else { 1900 + year }, rest)
        }
        (GENERALIZED_TIME, 14) => digits.split_at_checked(4).map(|(year, rest)| (number(year), rest))?,
        _ => return None,
    };
    let parts: Vec<i64> = rest.chunks(2).map(number).collect();
    let [month, day, hour, minute, second] = parts.as_slice() else { return None };
    if !(1..=12).contains(month) || !(1..=31).contains(day) {
        return None;
    }
    // Years begin in March, so that the day that comes and goes is the last.
    let (year, month) = if *month > 2 { (year, month - 3) } else { (year - 1, month + 9) };
    let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
    let days = year * 365 + leap_days + (month * 153 + 2) / 5 + day - 1 - 719_468;
    Some(days * 86_400 + hour * 3_600 + minute * 60 + second)
}

/// Whether a key, the inside of a SubjectPublicKeyInfo, made a signature.
fn is_signed_by(key: &[u8], certificate: &Certificate<'_>, algorithms: &WebPkiSupportedAlgorithms) -> bool {
    let mut parts = Reader::new(key);
    let (Some(kind), Some(key)) = (parts.expect(SEQUENCE), parts.expect(BITS).as_ref().and_then(bits)) else {
        return false;
    };
    algorithms.all.iter().any(|algorithm| {
        algorithm.signature_alg_id().as_ref() == certificate.algorithm
            && algorithm.public_key_alg_id().as_ref() == kind.content
            && algorithm.verify_signature(key, certificate.signed, certificate.signature).is_ok()
    })
}

/// Whether a certificate of version 1 comes from a trusted authority, and now is its time.
pub(super) fn verify(
    certificate: &CertificateDer<'_>,
    sent: &[CertificateDer<'_>],
    roots: &RootCertStore,
    now: UnixTime,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<(), Error> {
    let read = Certificate::read(certificate).ok_or(CertificateError::BadEncoding)?;
    read.check_time(now)?;
    let is_good = |chain: Vec<CertificateDer<'_>>| {
        let authorities: Option<Vec<_>> = chain.iter().map(|one| Certificate::read(one)).collect();
        authorities.is_some_and(|authorities| is_signed(&read, &authorities, roots, now, algorithms))
    };
    if chains::to_trusted(certificate, sent, roots).into_iter().any(is_good) {
        return Ok(());
    }
    Err(CertificateError::UnknownIssuer.into())
}

/// Whether a trusted authority has signed the last of these authorities, and each of them the one before it, down to the certificate.
/// Checks them in this order, so that no key is used before it is trusted.
fn is_signed(
    certificate: &Certificate<'_>,
    authorities: &[Certificate<'_>],
    roots: &RootCertStore,
    now: UnixTime,
    algorithms: &WebPkiSupportedAlgorithms,
) -> bool {
    let may_sign =
        |(below, one): (usize, &Certificate<'_>)| one.check_time(now).is_ok() && one.is_authority(below);
    if !authorities.iter().enumerate().all(may_sign) {
        return false;
    }
    let highest = authorities.last().unwrap_or(certificate);
    let mut trusted = roots.roots.iter().filter(|root| {
        // Names that an authority is bound to are not compared here.
        *root.subject == *highest.issuer && root.name_constraints.is_none()
    });
    let signed = std::iter::once(certificate).chain(authorities);
    let mut pairs: Vec<_> = authorities.iter().zip(signed).collect();
    pairs.reverse();
    trusted.any(|root| is_signed_by(&root.subject_public_key_info, highest, algorithms))
        && pairs.iter().all(|(authority, below)| is_signed_by(authority.key.content, below, algorithms))
}

/// As rustls' function of that name, for a certificate of version 1.
pub(super) fn verify_tls12_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let read = Certificate::read(certificate).ok_or(CertificateError::BadEncoding)?;
    let mut parts = read.key.inner();
    let (Some(kind), Some(key)) = (parts.expect(SEQUENCE), parts.expect(BITS).as_ref().and_then(bits)) else {
        return Err(CertificateError::BadEncoding.into());
    };
    let (_, possible) = algorithms
        .mapping
        .iter()
        .find(|(scheme, _)| *scheme == signed.scheme)
        .ok_or(PeerMisbehaved::SignedHandshakeWithUnadvertisedSigScheme)?;
    let mut fitting = possible.iter().filter(|one| one.public_key_alg_id().as_ref() == kind.content);
    if fitting.any(|algorithm| algorithm.verify_signature(key, message, signed.signature()).is_ok()) {
        return Ok(HandshakeSignatureValid::assertion());
    }
    Err(CertificateError::BadSignature.into())
}

/// As rustls' function of that name, for a certificate of version 1.
pub(super) fn verify_tls13_signature(
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signed: &DigitallySignedStruct,
    algorithms: &WebPkiSupportedAlgorithms,
) -> Result<HandshakeSignatureValid, Error> {
    let read = Certificate::read(certificate).ok_or(CertificateError::BadEncoding)?;
    let key = SubjectPublicKeyInfoDer::from(read.key.whole);
    verify_tls13_signature_with_raw_key(message, &key, signed, algorithms)
}

/// The last second in which a certificate is valid, since 1970.
pub(super) fn last_second(certificate: &[u8]) -> Option<i64> {
    Certificate::read(certificate).map(|read| read.validity.1)
}

/// The key that a certificate is for, in DER.
pub(super) fn public_key(certificate: &[u8]) -> Option<&[u8]> {
    Certificate::read(certificate).map(|read| read.key.whole)
}

#[cfg(test)]
#[path = "version1_tests.rs"]
mod tests;
