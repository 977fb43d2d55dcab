//! TLS settings that the clients of PostgreSQL, MySQL and HTTP share.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{self, WebPkiSupportedAlgorithms};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme};

/// The certificate authorities that a client trusts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum TrustRoots {
    /// The authorities that the operating system trusts, or those given by `SSL_CERT_FILE` and
    /// `SSL_CERT_DIR`.
    System,
    /// Only the authorities in this PEM file.
    File(PathBuf),
}

/// What a client checks in the server's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(
    not(any(feature = "mariadb", feature = "postgres")),
    expect(
        dead_code,
        reason = "only the SQL clients use the weaker modes; HTTPS always verifies in full"
    )
)]
pub(crate) enum ServerVerification {
    /// Nothing: the connection is encrypted, but the server may be anyone.
    None,
    /// Checks that a trusted authority issued the certificate, but does not check the host name.
    Issuer(TrustRoots),
    /// Checks that a trusted authority issued the certificate, and that it is valid for the
    /// server's host name.
    Full(TrustRoots),
}

/// The PEM files with which a client authenticates itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ClientCertificate {
    pub(crate) chain: PathBuf,
    pub(crate) key: PathBuf,
}

impl ClientCertificate {
    /// Pairs the two files. Fails if only one is given.
    pub(crate) fn from_paths(
        chain: Option<PathBuf>,
        key: Option<PathBuf>,
    ) -> Result<Option<Self>, String> {
        match (chain, key) {
            (Some(chain), Some(key)) => Ok(Some(Self { chain, key })),
            (None, None) => Ok(None),
            _ => Err("a client certificate and its key must be given together".into()),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TlsSettings {
    pub(crate) verification: ServerVerification,
    pub(crate) client: Option<ClientCertificate>,
}

impl TrustRoots {
    /// Reads the certificates. There is at least one, and rustls accepts each as a root.
    pub(crate) fn load_certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        static SYSTEM: OnceLock<Vec<CertificateDer<'static>>> = OnceLock::new();
        let is_usable =
            |root: &CertificateDer<'_>| RootCertStore::empty().add(root.clone()).is_ok();
        match self {
            Self::File(path) => Some(read_certificates(path)?)
                .filter(|roots| roots.iter().all(is_usable))
                .ok_or_else(|| format!("{} contains an invalid certificate", path.display())),
            Self::System => {
                let roots = SYSTEM.get_or_init(|| {
                    let roots = rustls_native_certs::load_native_certs().certs;
                    roots.into_iter().filter(is_usable).collect()
                });
                if roots.is_empty() {
                    return Err("this machine has no root certificates; install \
                                `ca-certificates`, or specify a CA file"
                        .into());
                }
                Ok(roots.clone())
            }
        }
    }
}

fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, String> {
    let pem = read_file(path)?;
    let certificates: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    // Discard the parser's error message: it quotes the file's content, which may include a private
    // key.
    let certificates = certificates.ok().filter(|all| !all.is_empty());
    certificates.ok_or_else(|| format!("{} contains no valid PEM certificate", path.display()))
}

fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    std::fs::read(path).map_err(|e| format!("cannot read {}: {e}", path.display()))
}

impl TlsSettings {
    /// Reads all files, and builds the configuration.
    pub(crate) fn client_config(&self) -> Result<ClientConfig, String> {
        #[allow(
            deprecated,
            reason = "ring is used although it lacks post-quantum key exchange: it builds with only a C compiler"
        )]
        let provider = Arc::new(crypto::ring::default_provider());
        let roots = match &self.verification {
            ServerVerification::None => None,
            ServerVerification::Issuer(roots) | ServerVerification::Full(roots) => {
                let mut store = RootCertStore::empty();
                store.add_parsable_certificates(roots.load_certificates()?);
                Some(store)
            }
        };
        let verifier = CertificateVerifier {
            roots,
            checks_name: matches!(self.verification, ServerVerification::Full(_)),
            algorithms: provider.signature_verification_algorithms,
        };
        let builder = ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .map_err(|e| e.to_string())?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let Some(ClientCertificate { chain, key }) = &self.client else {
            return Ok(builder.with_no_client_auth());
        };
        let private_key = PrivateKeyDer::from_pem_slice(&read_file(key)?)
            .map_err(|_| format!("{} contains no unencrypted PEM key", key.display()))?;
        builder
            .with_client_auth_cert(read_certificates(chain)?, private_key)
            .map_err(|e| format!("cannot use the client certificate {}: {e}", chain.display()))
    }
}

/// Applies those checks of rustls that a [`ServerVerification`] selects. Handshake signatures are
/// always checked, since channel binding relies on them.
#[derive(Debug)]
struct CertificateVerifier {
    roots: Option<RootCertStore>,
    checks_name: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl ServerCertVerifier for CertificateVerifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        if let Some(roots) = &self.roots {
            let parsed = ParsedCertificate::try_from(certificate)?;
            let all = self.algorithms.all;
            verify_server_cert_signed_by_trust_anchor(&parsed, roots, intermediates, now, all)?;
            if self.checks_name {
                verify_server_name(&parsed, name)?;
            }
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        crypto::verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
