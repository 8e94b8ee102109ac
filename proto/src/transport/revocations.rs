//! Revocation lists. An authority signs each of its lists, so any process may pass them on.
//!
//! Of several lists about the same certificates, the one with the highest number is in force. An authority never
//! takes a certificate off its list, so nothing is lost with the others.

use crate::v1::RevocationListNumber;
use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use webpki::{CertRevocationList, OwnedCertRevocationList};
use x509_parser::error::X509Error;
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::revocation_list::CertificateRevocationList;

/// A revocation list as its authority has made it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct List {
    /// The name of the authority and, if the list is about a part of its certificates, that part.
    scope: Vec<u8>,
    /// Big-endian, without leading zeros. Empty for a list without a number.
    number: Vec<u8>,
    pub der: Vec<u8>,
}

impl List {
    /// `None` if this is no revocation list, or one of a kind that cannot be used.
    pub fn read(der: &[u8]) -> Option<List> {
        let usable = CertRevocationList::from(OwnedCertRevocationList::from_der(der).ok()?);
        let (_, list) = CertificateRevocationList::from_der(der).ok()?;
        let part = usable.issuing_distribution_point().unwrap_or_default();
        let scope = [usable.issuer(), part].concat();
        let number = list.crl_number().map(|number| number.to_bytes_be()).unwrap_or_default();
        Some(List { scope, number, der: der.to_vec() })
    }

    /// The lists in a PEM file. `None` if one of them cannot be read: without it, revoked certificates would be
    /// accepted again.
    pub fn in_pem(bytes: &[u8]) -> Option<Vec<List>> {
        let lists = CertificateRevocationListDer::pem_slice_iter(bytes);
        lists.map(|list| List::read(list.ok()?.as_ref())).collect()
    }

    /// Whether one of these authorities has signed the list.
    pub fn is_signed_by(&self, authorities: &[CertificateDer<'_>]) -> bool {
        self.verify(authorities).is_some_and(|verified| verified.is_ok())
    }

    /// Verifies the signature with the authority that the list names. `None` if that is none of these.
    fn verify(&self, authorities: &[CertificateDer<'_>]) -> Option<Result<(), X509Error>> {
        let (_, list) = CertificateRevocationList::from_der(&self.der).ok()?;
        let verified = authorities.iter().filter_map(|authority| {
            let (_, authority) = X509Certificate::from_der(authority).ok()?;
            let is_named = authority.subject().as_raw() == list.issuer().as_raw();
            is_named.then(|| list.verify_signature(authority.public_key()))
        });
        // If several authorities have this name, one good signature is enough.
        verified.min_by_key(Result::is_err)
    }

    /// The number of certificates that the list revokes.
    pub fn revoked(&self) -> usize {
        let list = CertificateRevocationList::from_der(&self.der);
        list.map_or(0, |(_, list)| list.iter_revoked_certificates().count())
    }

    pub fn number(&self) -> RevocationListNumber {
        RevocationListNumber { scope: self.scope.clone(), number: self.number.clone() }
    }

    /// Whether none of the others is about the same certificates and at least as new.
    pub fn is_newer_than<'a>(&self, others: impl IntoIterator<Item = &'a RevocationListNumber>) -> bool {
        let mut same = others.into_iter().filter(|other| other.scope == self.scope);
        same.all(|other| compare(&self.number, &other.number).is_gt())
    }

    /// The list in the form in which webpki uses it.
    pub fn usable(&self) -> Option<CertRevocationList<'static>> {
        OwnedCertRevocationList::from_der(&self.der).ok().map(CertRevocationList::from)
    }
}

/// Whether a list has the name of one of these authorities, and is signed by another one. It would end all connections
/// with the certificates of that authority.
///
/// A list of an unknown authority stops nothing. So an authority that was replaced can be removed from tls_ca first.
pub(super) fn any_forged(lists: &[List], authorities: &[CertificateDer<'_>]) -> bool {
    let mut verified = lists.iter().filter_map(|list| list.verify(authorities));
    verified.any(|result| result == Err(X509Error::SignatureVerificationError))
}

/// Compares two numbers of any size.
fn compare(one: &[u8], other: &[u8]) -> Ordering {
    one.len().cmp(&other.len()).then_with(|| one.cmp(other))
}

/// The newest list of each scope.
pub(super) fn newest(lists: impl IntoIterator<Item = List>) -> Vec<List> {
    let mut newest: BTreeMap<Vec<u8>, List> = BTreeMap::new();
    for list in lists {
        match newest.get(&list.scope) {
            Some(present) if compare(&list.number, &present.number).is_le() => {}
            _ => drop(newest.insert(list.scope.clone(), list)),
        }
    }
    newest.into_values().collect()
}

/// The text of a PEM file with these lists.
pub(super) fn to_pem(lists: &[List]) -> String {
    let mut text = String::new();
    for list in lists {
        text += "-----BEGIN X509 CRL-----\n";
        // 48 bytes make a line of 64 letters.
        for line in list.der.chunks(48) {
            text += &BASE64_STANDARD.encode(line);
            text += "\n";
        }
        text += "-----END X509 CRL-----\n";
    }
    text
}
