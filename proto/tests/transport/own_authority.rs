//! Certificates of an authority that `regent pki` did not make. Another authority is between it and the nodes.

use super::*;
use rcgen::{BasicConstraints, DnType, IsCa, KeyUsagePurpose, SanType};

/// The name and the serial number of the authority between the root and the nodes.
const BETWEEN: (&str, u64) = ("Between", 1);

struct Signer {
    issuer: Issuer<'static, KeyPair>,
    certificate: String,
}

/// The files of the nodes, and the authorities.
struct Company {
    dir: TempDir,
    root: Signer,
    between: Signer,
}

fn authority(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

impl Company {
    fn new() -> Company {
        let (params, key) = (authority("Root"), KeyPair::generate().unwrap());
        let certificate = params.self_signed(&key).unwrap().pem();
        let root = Signer { certificate, issuer: Issuer::new(params, key) };
        let (mut params, key) = (authority(BETWEEN.0), KeyPair::generate().unwrap());
        params.serial_number = Some(BETWEEN.1.into());
        let certificate = params.signed_by(&key, &root.issuer).unwrap().pem();
        let between = Signer { certificate, issuer: Issuer::new(params, key) };
        let company = Company { dir: tempfile::tempdir().unwrap(), root, between };
        company.write("ca.pem", &company.root.certificate);
        company.revoke(&company.between, &[]);
        company
    }

    fn write(&self, name: &str, text: &str) -> PathBuf {
        let file = self.dir.path().join(name);
        std::fs::write(&file, text).unwrap();
        file
    }

    /// Replaces the revocation list of all nodes.
    fn revoke(&self, signer: &Signer, serials: &[u128]) {
        self.write("revoked.pem", &old_list(&signer.issuer, serials));
    }

    /// The TLS side of a node. Its id is also its serial number. It sends `more` certificates than it needs.
    fn node(&self, id: u64, more: &str) -> Tls {
        let (mut params, own) = (CertificateParams::default(), KeyPair::generate().unwrap());
        params.not_before = time::OffsetDateTime::now_utc() - Span::days(1);
        params.serial_number = Some(id.into());
        let identity = format!("spiffe://shop/node/east/{id}");
        params.subject_alt_names = vec![SanType::URI(identity.try_into().unwrap())];
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let certificate = params.signed_by(&own, &self.between.issuer).unwrap().pem();
        let chain = [certificate.as_str(), more, &self.between.certificate].concat();
        let cert = self.write(&format!("{id}.pem"), &chain);
        let key = self.write(&format!("{id}.key"), &own.serialize_pem());
        let [ca, revoked] = ["ca.pem", "revoked.pem"].map(|name| self.dir.path().join(name));
        Tls::load(TlsFiles { mode: TlsMode::Required, ca, cert, key, revoked: Some(revoked) }).unwrap()
    }
}

#[tokio::test]
async fn nodes_with_certificates_of_an_intermediate_authority_accept_each_other_until_a_revocation() {
    let company = Company::new();
    let (one, two) = (company.node(11, ""), company.node(12, ""));
    for (caller, called) in [(&one, &two), (&two, &one)] {
        let known = call(Some(caller.clone()), Some(called.clone()), None).await.unwrap();
        assert_eq!(known.identity.as_deref(), Some(&caller.identity()));
    }
    // Only the list of an authority in tls_ca is passed on.
    let by_root = (&company.root, u128::from(BETWEEN.1), true);
    for (signer, serial, is_passed_on) in [(&company.between, 12, false), by_root] {
        company.revoke(signer, &[serial]);
        one.look().unwrap();
        assert_eq!(!one.lists_newer_than(&[]).is_empty(), is_passed_on);
        for (caller, called) in [(&one, &two), (&two, &one)] {
            let refused = call(Some(caller.clone()), Some(called.clone()), None).await.unwrap_err();
            assert!(refused.contains("revoked"), "{refused}");
        }
    }
}

/// Otherwise the holder of a stolen key could keep its connections.
#[tokio::test]
async fn an_expired_certificate_in_its_chain_hides_no_revocation() {
    let company = Company::new();
    let mut params = authority(BETWEEN.0);
    params.not_after = params.not_before + Span::days(1);
    let expired = params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem();
    let (one, two) = (company.node(11, ""), company.node(12, &expired));
    let (address, mut connections) = serve(Some(one.clone())).await;
    let channel = Dialer::new(Some(two)).to(&address, LIMITS, None).unwrap().connect().await.unwrap();
    let mut connection = connections.recv().await.unwrap();
    company.revoke(&company.between, &[12]);
    one.look().unwrap();
    let ended = tokio::time::timeout(Duration::from_secs(20), async {
        loop {
            if let Err(error) = connection.read(&mut [0; 64]).await {
                break error.to_string();
            }
        }
    });
    assert_eq!(ended.await.unwrap(), "the certificate of the peer has been revoked");
    drop(channel);
}
