//! HTTPS: the option `tls`, and the handshake.

use std::path::PathBuf;

use schemars::JsonSchema;
use serde::Deserialize;

/// How HTTPS connections are secured. The server's certificate and name are always verified.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HttpTls {
    /// A PEM file with the authorities to trust, instead of those of the operating system.
    pub ca: Option<PathBuf>,
    /// A PEM file with the client's certificate.
    pub cert: Option<PathBuf>,
    /// A PEM file with the key of that certificate.
    pub key: Option<PathBuf>,
    /// The name that the server's certificate must have, instead of the node's host.
    pub server_name: Option<String>,
}

#[cfg(feature = "http")]
mod handshake {
    use std::io;
    use std::sync::Arc;

    use rustls::ClientConfig;
    use rustls::pki_types::ServerName;
    use tokio::net::TcpStream;
    use tokio_rustls::TlsConnector;
    use tokio_rustls::client::TlsStream;

    use super::HttpTls;
    use crate::target::tls::{ClientCertificate, ServerVerification, TlsSettings, TrustRoots};

    impl HttpTls {
        /// Builds the TLS configuration from the certificate files in the options.
        pub(crate) fn client_config(&self) -> Result<ClientConfig, String> {
            let roots = self.ca.clone().map_or(TrustRoots::System, TrustRoots::File);
            let settings = TlsSettings {
                verification: ServerVerification::Full(roots),
                client: ClientCertificate::from_paths(self.cert.clone(), self.key.clone())?,
            };
            settings.client_config()
        }

        /// Performs the handshake with a server that must have this name or IP address.
        pub(crate) async fn handshake_tls(
            &self,
            stream: TcpStream,
            name: &str,
        ) -> io::Result<TlsStream<TcpStream>> {
            let name = name.trim_matches(['[', ']']).to_owned();
            let name = ServerName::try_from(name).map_err(io::Error::other)?;
            let config = self.client_config().map_err(io::Error::other)?;
            TlsConnector::from(Arc::new(config))
                .connect(name, stream)
                .await
        }
    }
}
