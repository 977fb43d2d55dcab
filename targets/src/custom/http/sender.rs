//! Builds and sends the requests of one client, with its cookies.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use cookie_store::RawCookie;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::{Request, header};
use tribunal_results::Operation;
use tribunal_results::operation::client_failure::ClientFailure;

use super::coding::{content_type_of, keep_supported_codings};
use super::config::{HeaderTemplates, HttpConfig};
use super::connection::{HttpConnection, HttpResponse};
use super::fill::is_from_login;
use super::variables::{RequestVariables, ResponseVariables, resolve_url};
use crate::target::exchanges::{note_request, note_response};
use crate::target::{Failure, SharedLogin, lock_mutex};

/// How many redirects a login or `subscribe` follows; the limit of the Fetch standard.
pub(super) const REDIRECTS_MAX: usize = 20;
/// RFC 6265 asks for at least 50 for each domain.
const COOKIES_MAX: usize = 200;

/// A node, and how to talk to it.
pub(crate) struct HttpEndpoint {
    pub(crate) api: Arc<HttpConfig>,
    pub(crate) address: SocketAddr,
    /// `HOST:PORT`, if HTTPS must verify a name instead of the IP address.
    pub(crate) authority: Option<String>,
    /// False for a node outside the clients' group.
    pub(crate) has_login: bool,
}

impl HttpEndpoint {
    pub(super) async fn connect(&self) -> io::Result<HttpConnection> {
        let Some(tls) = &self.api.tls else {
            return HttpConnection::open(self.address).await;
        };
        let authority = self
            .authority
            .clone()
            .unwrap_or_else(|| self.address.to_string());
        HttpConnection::open_tls(self.address, &authority, tls).await
    }
}

/// A request whose variables are not filled in yet.
#[derive(Clone, Copy)]
pub(super) struct RequestTemplate<'a> {
    pub(super) method: &'a str,
    pub(super) path: &'a str,
    pub(super) body: Option<&'a str>,
    /// They replace the common headers of the same name.
    pub(super) headers: Option<&'a HeaderTemplates>,
    /// `None` during the login.
    pub(super) operation: Option<&'a Operation>,
    pub(super) process: u64,
}

pub(super) struct RequestSender {
    pub(super) endpoint: Arc<HttpEndpoint>,
    pub(super) connection: HttpConnection,
    pub(super) login: SharedLogin,
}

fn invalid_request(error: impl std::fmt::Display) -> Failure {
    Failure::not_sent(ClientFailure::InvalidRequest.describe(error))
}

/// The text to log. The credentials of a login stay variables, since not all of them can be masked.
fn without_credentials<'a>(template: &'a str, filled: &'a str) -> &'a [u8] {
    let has_credentials = tribunal_results::template::variables(template).any(is_from_login);
    let text = if has_credentials { template } else { filled };
    text.as_bytes()
}

fn note_http_request(template: RequestTemplate<'_>, path: &str, body: &str) {
    note_request(&[
        template.method.as_bytes(),
        without_credentials(template.path, path),
        without_credentials(template.body.unwrap_or_default(), body),
    ]);
}

impl RequestSender {
    pub(super) fn build_request(
        &self,
        template: RequestTemplate<'_>,
        response: Option<&ResponseVariables<'_>>,
    ) -> Result<Request<Full<Bytes>>, Failure> {
        let login = &*lock_mutex(&self.login);
        let variables = RequestVariables {
            operation: template.operation,
            process: template.process,
            login,
            response,
        };
        let path = variables
            .fill_path(template.path)
            .map_err(invalid_request)?;
        let mut request = self
            .connection
            .request_builder()
            .method(template.method)
            .uri(&path);
        let own = || template.headers.into_iter().flatten();
        let common = self.endpoint.api.headers.iter();
        let common =
            common.filter(|(name, _)| !own().any(|(other, _)| other.eq_ignore_ascii_case(name)));
        let mut cookies = Vec::new();
        for (name, text) in common.chain(own()) {
            match variables.fill_header(text).map_err(invalid_request)? {
                Some(value) if header::COOKIE == name.as_str() => cookies.push(value),
                // The length follows from the body.
                Some(_) if header::CONTENT_LENGTH == name.as_str() => {}
                Some(value) if header::ACCEPT_ENCODING == name.as_str() => {
                    request = request.header(name, keep_supported_codings(&value))
                }
                Some(value) if header::HOST == name.as_str() => {
                    if let Some(headers) = request.headers_mut() {
                        headers.insert(header::HOST, value.parse().map_err(invalid_request)?);
                    }
                }
                Some(value) => request = request.header(name, value),
                None => {}
            }
        }
        if let Some(url) = self.cookie_url(&path) {
            let mut stored = login.cookies.matches(&url);
            stored.sort_by_key(|cookie| (std::cmp::Reverse(cookie.path.len()), cookie.name()));
            cookies.extend(stored.iter().map(|cookie| cookie.stripped().to_string()));
        }
        if !cookies.is_empty() {
            request = request.header(header::COOKIE, cookies.join("; "));
        }
        let content_type = request
            .headers_ref()
            .map(content_type_of)
            .unwrap_or_default();
        let body = match template.body {
            Some(text) if content_type.starts_with("application/x-www-form-urlencoded") => {
                variables.fill_form(text)
            }
            text => variables.fill_body(text.unwrap_or_default()),
        };
        let body = body.map_err(invalid_request)?;
        note_http_request(template, &path, &body);
        // hyper would leave it out, which some servers refuse with 411.
        if body.is_empty() && ["POST", "PUT", "PATCH"].contains(&template.method) {
            request = request.header(header::CONTENT_LENGTH, 0);
        }
        request.body(body.into()).map_err(invalid_request)
    }

    /// `None` if the client keeps no cookies.
    fn cookie_url(&self, path: &str) -> Option<url::Url> {
        self.endpoint.api.login.as_ref()?;
        resolve_url(path, "")
    }

    /// Returns the path of the request, and the response.
    pub(super) async fn send_request(
        &mut self,
        request: Request<Full<Bytes>>,
    ) -> Result<(String, HttpResponse), Failure> {
        // Some servers close the connection after each response.
        if !self.connection.can_send().await {
            self.connection = self.endpoint.connect().await.map_err(Failure::not_sent)?;
        }
        let path = request.uri().to_string();
        let response = self.connection.send_request(request).await?;
        note_response(&[response.status.to_string().as_bytes(), &response.body[..]]);
        if let Some(url) = self.cookie_url(&path) {
            let mut login = lock_mutex(&self.login);
            let values = response.headers.get_all(header::SET_COOKIE).iter();
            for mut cookie in values.filter_map(|value| {
                RawCookie::parse(String::from_utf8_lossy(value.as_bytes())).ok()
            }) {
                // Nodes do not run under the domain for which they are configured.
                cookie.unset_domain();
                if login
                    .cookies
                    .iter_any()
                    .all(|known| known.value() != cookie.value())
                {
                    login.note_token(cookie.value());
                }
                if !login.is_valid && login.own_cookies.len() < COOKIES_MAX {
                    login.own_cookies.insert(cookie.name().to_owned());
                }
                let store = &mut login.cookies;
                let is_known = store.iter_any().any(|known| known.name() == cookie.name());
                if is_known || store.iter_any().count() < COOKIES_MAX {
                    let _ignored_if_expired = store.insert_raw(&cookie, &url);
                }
            }
        }
        Ok((path, response))
    }
}
