//! Connects to a server that speaks MySQL's protocol, and logs in.

use std::io;

use percent_encoding::percent_decode_str;
use tokio::net::{TcpStream, UnixStream};
use url::Url;

use super::packets::{END, MESSAGE_MAX, MessageFields, MySqlError, OK, PacketStream, malformed};
use super::password;

const DEFAULT_PORT: u16 = 3306;
/// The character set `utf8mb4`.
const UTF_8: u8 = 45;

const LONG_PASSWORD: u32 = 1;
const WITH_DATABASE: u32 = 1 << 3;
const PROTOCOL_41: u32 = 1 << 9;
const TRANSACTIONS: u32 = 1 << 13;
const SECURE_CONNECTION: u32 = 1 << 15;
const MULTI_STATEMENTS: u32 = 1 << 16;
const MULTI_RESULTS: u32 = 1 << 17;
const PLUGIN_AUTH: u32 = 1 << 19;
const CAPABILITIES: u32 = LONG_PASSWORD
    | PROTOCOL_41
    | TRANSACTIONS
    | SECURE_CONNECTION
    | MULTI_STATEMENTS
    | MULTI_RESULTS
    | PLUGIN_AUTH;

const NATIVE: &[u8] = b"mysql_native_password";
const CACHING_SHA2: &[u8] = b"caching_sha2_password";
const CLEAR: &[u8] = b"mysql_clear_password";

/// The first byte of a message of `caching_sha2_password`, and those after it.
const MORE: u8 = 1;
const PUBLIC_KEY_WANTED: u8 = 2;
const PROOF_ACCEPTED: u8 = 3;
const PASSWORD_WANTED: u8 = 4;
/// The longest login has a switch of the method, two requests for the password, and the answer.
const MESSAGES_MAX: usize = 8;

/// Where a server is, and who logs in.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct MySqlLogin {
    pub(super) host: String,
    pub(super) port: u16,
    /// The path of a Unix socket, which is used instead of host and port.
    pub(super) socket: Option<String>,
    pub(super) user: String,
    pub(super) password: Vec<u8>,
    pub(super) database: String,
    /// Whether the server may ask for the password as plain text.
    pub(super) allows_cleartext: bool,
}

impl MySqlLogin {
    /// Parses `mysql://USER:PASSWORD@HOST:PORT/DATABASE?socket=PATH`.
    pub(crate) fn parse(address: &str) -> Result<Self, String> {
        let url = Url::parse(address).map_err(|e| e.to_string())?;
        let text = |part| percent_decode_str(part).decode_utf8_lossy().into_owned();
        let host = url.host_str().ok_or("the address has no host")?;
        let database = url.path_segments().and_then(|mut path| path.next());
        let mut login = Self {
            host: host.trim_matches(['[', ']']).to_owned(),
            port: url.port().unwrap_or(DEFAULT_PORT),
            user: text(url.username()),
            password: percent_decode_str(url.password().unwrap_or_default()).collect(),
            database: text(database.unwrap_or_default()),
            ..Self::default()
        };
        for (name, value) in url.query_pairs() {
            match &*name {
                "socket" => login.socket = Some(value.into_owned()),
                "enable_cleartext_plugin" => login.allows_cleartext = value == "true",
                name if is_tls_demand(name, &value) => {
                    return Err(format!(
                        "`{name}={value}` asks for TLS, which Tribunal lacks"
                    ));
                }
                // Addresses are copied from other programs, with the settings of their drivers.
                _ => {}
            }
        }
        Ok(login)
    }

    pub(super) async fn connect(&self) -> Result<PacketStream, MySqlError> {
        let mut stream = match &self.socket {
            Some(path) => PacketStream::new(Box::new(UnixStream::connect(path).await?)),
            None => {
                let socket = TcpStream::connect((self.host.as_str(), self.port)).await?;
                socket.set_nodelay(true)?;
                PacketStream::new(Box::new(socket))
            }
        };
        self.log_in(&mut stream).await?;
        Ok(stream)
    }

    async fn log_in(&self, stream: &mut PacketStream) -> Result<(), MySqlError> {
        let (response, mut nonce) = self.respond_to_greeting(&stream.receive().await?)?;
        stream.send(&response).await?;
        for _ in 0..MESSAGES_MAX {
            let response = match stream.receive().await?.as_slice() {
                [OK, ..] => return Ok(()),
                [END, switch @ ..] => {
                    let mut fields = MessageFields(switch);
                    let method = fields.terminated();
                    nonce = fields.0.strip_suffix(&[0]).unwrap_or(fields.0).to_vec();
                    self.proof(method, &nonce)?
                }
                [MORE, PROOF_ACCEPTED] => continue,
                // Nobody can listen to a Unix socket.
                [MORE, PASSWORD_WANTED] if self.socket.is_some() => self.terminated_password(),
                [MORE, PASSWORD_WANTED] => vec![PUBLIC_KEY_WANTED],
                [MORE, key @ ..] => password::encrypt(&self.terminated_password(), &nonce, key)?,
                _ => break,
            };
            stream.send(&response).await?;
        }
        Err(malformed().into())
    }

    /// The response to the server's first message, and the nonce in that message.
    fn respond_to_greeting(&self, greeting: &[u8]) -> io::Result<(Vec<u8>, Vec<u8>)> {
        let mut fields = MessageFields(greeting);
        let (protocol, _version) = (fields.number(1)?, fields.terminated());
        let (_connection, nonce_start) = (fields.bytes(4)?, fields.bytes(8)?);
        let (_filler, low) = (fields.bytes(1)?, fields.number(2)?);
        let (_character_set_and_status, high) = (fields.bytes(3)?, fields.number(2)?);
        let (nonce_length, _reserved) = (fields.number(1)? as usize, fields.bytes(10)?);
        let nonce_end = fields.bytes(nonce_length.saturating_sub(8).max(13))?;
        let nonce = [nonce_start, &nonce_end[..12]].concat();
        // If the user has another method, the server asks again.
        let method = match fields.terminated() {
            CACHING_SHA2 => CACHING_SHA2,
            _ => NATIVE,
        };
        let database = u32::from(!self.database.is_empty()) * WITH_DATABASE;
        let capabilities = (CAPABILITIES | database) & (high << 16 | low) as u32;
        if protocol != 10 || capabilities & PROTOCOL_41 == 0 {
            return Err(malformed());
        }

        let proof = self.proof(method, &nonce)?;
        let mut response = capabilities.to_le_bytes().to_vec();
        response.extend((MESSAGE_MAX as u32).to_le_bytes());
        response.push(UTF_8);
        response.resize(32, 0);
        response.extend([self.user.as_bytes(), &[0, proof.len() as u8], &proof].concat());
        for (capability, text) in [
            (WITH_DATABASE, self.database.as_bytes()),
            (PLUGIN_AUTH, method),
        ] {
            if capabilities & capability != 0 {
                response.extend([text, &[0]].concat());
            }
        }
        Ok((response, nonce))
    }

    /// Proves by this method that the password is known.
    fn proof(&self, method: &[u8], nonce: &[u8]) -> io::Result<Vec<u8>> {
        match method {
            NATIVE | CACHING_SHA2 if self.password.is_empty() => Ok(Vec::new()),
            NATIVE => Ok(password::native_proof(&self.password, nonce)),
            CACHING_SHA2 => Ok(password::sha2_proof(&self.password, nonce)),
            CLEAR if self.allows_cleartext => Ok(self.terminated_password()),
            CLEAR => Err(io::Error::other(
                "the server wants the password as plain text; allow that with \
                 `?enable_cleartext_plugin=true`",
            )),
            other => Err(io::Error::other(format!(
                "the server wants a login by `{}`; give the user `mysql_native_password` or \
                 `caching_sha2_password`",
                other.escape_ascii()
            ))),
        }
    }

    fn terminated_password(&self) -> Vec<u8> {
        [self.password.as_slice(), &[0]].concat()
    }
}

/// Whether a parameter such as `require_ssl=true` or `ssl-mode=REQUIRED` forbids a plain connection.
fn is_tls_demand(name: &str, value: &str) -> bool {
    let (name, value) = (name.to_lowercase(), value.to_lowercase());
    let is_optional =
        ["false", "0", "disable", "disabled", "prefer", "preferred"].contains(&&*value);
    (name.contains("ssl") || name.contains("tls")) && !is_optional
}

#[cfg(test)]
mod tests {
    use super::password::tests::{KEY, NONCE};
    use super::*;

    #[test]
    fn an_address_has_defaults_and_escapes() {
        let plain = MySqlLogin::parse("mysql://h").unwrap();
        let expected = MySqlLogin {
            host: "h".into(),
            port: 3306,
            ..MySqlLogin::default()
        };
        assert_eq!(plain, expected);
        let address = "mysql://a%40b:p%2F:ä@[::1]:7/d%20b?pool_max=3&socket=%2Frun/my.sock\
                       &enable_cleartext_plugin=true&require_ssl=false";
        let expected = MySqlLogin {
            host: "::1".into(),
            port: 7,
            socket: Some("/run/my.sock".into()),
            user: "a@b".into(),
            password: "p/:ä".into(),
            database: "d b".into(),
            allows_cleartext: true,
        };
        assert_eq!(MySqlLogin::parse(address).unwrap(), expected);
    }

    #[test]
    fn a_password_is_never_sent_less_safely_than_the_address_says() {
        for demand in ["require_ssl=true", "ssl-mode=REQUIRED", "tls=skip-verify"] {
            let error = MySqlLogin::parse(&format!("mysql://h/d?{demand}")).unwrap_err();
            assert!(error.contains(demand), "{error}");
        }
        let login = MySqlLogin::parse("mysql://u:secret@h").unwrap();
        for method in [CLEAR, b"client_ed25519"] {
            assert!(login.proof(method, &[1; 20]).is_err());
        }
    }

    /// What a client sends to a server that greets it, and then sends these messages.
    async fn responses(address: &str, messages: &[&[u8]]) -> Vec<Vec<u8>> {
        let (near, far) = tokio::io::duplex(1 << 12);
        let mut client = PacketStream::new(Box::new(near));
        let mut server = PacketStream::new(Box::new(far));
        let greeting = b"\x0a9.6.0\0\x01\0\0\0abcdefgh\0\xff\xff\xff\x02\0\xff\xdf\x15\
                         \0\0\0\0\0\0\0\0\0\0ijklmnopqrst\0caching_sha2_password\0";
        let serve = async {
            let mut responses = Vec::new();
            for message in [&[greeting.as_slice()], messages].concat() {
                server.send(message).await.unwrap();
                if message != [MORE, PROOF_ACCEPTED] {
                    responses.push(server.receive().await.unwrap());
                }
            }
            server.send(&[OK, 0, 0, 2, 0, 0, 0]).await.unwrap();
            responses
        };
        let login = MySqlLogin::parse(address).unwrap();
        let (logged_in, responses) = tokio::join!(login.log_in(&mut client), serve);
        logged_in.unwrap();
        responses
    }

    #[tokio::test]
    async fn a_login_follows_the_method_that_the_server_chooses() {
        let address = "mysql://ann:secret@h/shop";
        let quick = responses(address, &[&[MORE, PROOF_ACCEPTED]]).await;
        let proof = password::sha2_proof(b"secret", NONCE);
        let expected = [b"ann\0\x20", &proof[..], b"shop\0caching_sha2_password\0"];
        assert_eq!(quick[0][32..], expected.concat());

        let switch = b"\xfemysql_native_password\0ABCDEFGHIJKLMNOPQRST\0";
        let proof = password::native_proof(b"secret", b"ABCDEFGHIJKLMNOPQRST");
        assert_eq!(responses(address, &[switch]).await[1], proof);

        let key = [&[MORE], KEY.as_bytes()].concat();
        let full = responses(address, &[&[MORE, PASSWORD_WANTED], &key]).await;
        assert_eq!((&*full[1], full[2].len()), (&[PUBLIC_KEY_WANTED][..], 64));

        let local = format!("{address}?socket=/run/my.sock");
        let full = responses(&local, &[&[MORE, PASSWORD_WANTED]]).await;
        assert_eq!(full[1], b"secret\0");
    }
}
