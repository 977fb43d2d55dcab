//! Certificates for the tests of TLS.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

/// Writes a file that only its owner can read.
pub(crate) fn write_private(path: &Path, text: &str) {
    fs::write(path, text).unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
}

/// Writes `ca.pem`, which issues `server.pem` for `localhost` and `client.pem` for the user `carol`,
/// each with a `.key`; and `other-ca.pem`, which issues nothing.
pub(crate) fn write_certificates(folder: &Path) {
    let parameters = |common_name: &str, hosts: Vec<String>| {
        let mut parameters = CertificateParams::new(hosts).unwrap();
        parameters
            .distinguished_name
            .push(DnType::CommonName, common_name);
        parameters
    };
    let [authority, _] = ["ca", "other-ca"].map(|name| {
        let mut parameters = parameters(name, Vec::new());
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let authority =
            CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap();
        fs::write(folder.join(format!("{name}.pem")), authority.pem()).unwrap();
        authority
    });
    for (file, name) in [("server", "localhost"), ("client", "carol")] {
        let key = KeyPair::generate().unwrap();
        let certificate = parameters(name, vec![name.into()]).signed_by(&key, &authority);
        fs::write(
            folder.join(format!("{file}.pem")),
            certificate.unwrap().pem(),
        )
        .unwrap();
        write_private(&folder.join(format!("{file}.key")), &key.serialize_pem());
    }
}
