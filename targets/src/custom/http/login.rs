//! The requests that a client sends before its first operation.
//!
//! After 307, 308, or a 301 that changes only a final slash, the request is repeated at the new path
//! on the same node, unless `ok` lists the status. Without `ok`, such a redirect still completes the
//! login if it sets a cookie, has a field that the suite uses, or leads to another page that answers
//! 404 or 405.

use std::sync::Arc;

use serde_json::{Value as Json, json};
use tribunal_results::{Reason, template};

use super::config::LoginRequest;
use super::connection::HttpResponse;
use super::fill::plain_name;
use super::sender::{REDIRECTS_MAX, RequestSender, RequestTemplate};
use super::variables::{RequestVariables, ResponseVariables, find_field, parse_body};
use crate::target::{Failure, LoginState, lock_mutex, quote_start};

/// Fields of a login that hold tokens, although their names are harmless elsewhere.
const TOKEN_FIELDS: [&str; 5] = ["access", "refresh", "key", "sid", "session"];

/// Whether a field of a login names an account or an object. It must stay unmasked, because a model
/// may expect it in a refusal.
fn is_identity_field(name: &str) -> bool {
    const ENDINGS: [&str; 5] = ["id", "name", "email", "slug", "user"];
    let name = name.to_ascii_lowercase();
    let is_token = |part: &str| {
        TOKEN_FIELDS
            .iter()
            .chain(&["token", "ticket"])
            .any(|word| part.starts_with(word) || part.ends_with(word))
    };
    ENDINGS.iter().any(|ending| name.ends_with(ending)) && !name.rsplit('.').take(2).any(is_token)
}

impl RequestSender {
    pub(super) fn needs_login(&self) -> bool {
        let endpoint = &self.endpoint;
        endpoint.has_login && endpoint.api.login.is_some() && !lock_mutex(&self.login).is_valid
    }

    /// If the suite has a login, discards it, and fails the request that got this status.
    pub(super) fn expire_login(&self, status: u16) -> Result<(), Failure> {
        if self.endpoint.api.login.as_ref().is_none_or(Vec::is_empty) {
            return Ok(());
        }
        let mut login = lock_mutex(&self.login);
        (login.is_valid, login.has_expired) = (false, true);
        Err(Failure::Refused(Reason::new(
            format!("status-{status}"),
            "the client logs in again",
        )))
    }

    /// Keeps the cookies, as a browser does. Only if the system rejects the login with them, the client tries
    /// without those that an earlier login has set.
    pub(super) async fn perform_login(&mut self, process: u64) -> Result<(), Reason> {
        let is_repeated = !lock_mutex(&self.login).own_cookies.is_empty();
        match self.send_login(process).await {
            Err(reason) if is_repeated && LoginState::is_rejection(&reason) => {
                lock_mutex(&self.login).remove_own_cookies();
                self.send_login(process).await
            }
            result => result,
        }
    }

    async fn send_login(&mut self, process: u64) -> Result<(), Reason> {
        let endpoint = Arc::clone(&self.endpoint);
        let process = lock_mutex(&self.login).begin_login(process);
        let mut redirect_note = String::new();
        let uses_fields = endpoint
            .api
            .all_templates()
            .flat_map(template::variables)
            .any(|name| plain_name(name).starts_with("login."));
        for step in endpoint.api.login.iter().flatten() {
            let response = self
                .send_login_request(step, process, &mut redirect_note)
                .await?;
            // A field that a fault has cut off must not count as a rejected login.
            if uses_fields && response.status < 400 {
                response.confirm_body().map_err(|failure| {
                    Reason::new("no-connection", format!("login: {}", failure.reason()))
                })?;
            }
            let (status, body) = (response.status, parse_body(&response.body));
            let mut login = lock_mutex(&self.login);
            if let Json::Object(fields) = body
                && status < 400
            {
                for (name, value) in fields {
                    if TOKEN_FIELDS.iter().any(|word| name.starts_with(word)) {
                        login.note_token(value.as_str().unwrap_or_default());
                    }
                    login.fields[name] = value;
                }
            }
            let credentials = self.list_credentials(&login);
            login.new_credentials.push(credentials);
        }
        self.complete_login(&redirect_note)
    }

    /// Whether a response sets a cookie, or has a field that the suite uses.
    fn has_credentials(&self, response: &HttpResponse) -> bool {
        let body = parse_body(&response.body);
        let templates = self.endpoint.api.all_templates();
        let mut names = templates.flat_map(template::variables).map(plain_name);
        response.headers.contains_key("set-cookie")
            || names.any(|name| name.starts_with("login.") && find_field(&body, name).is_some())
    }

    /// Returns a response that means success. A redirect either asks for the same request at another
    /// path, or leads to the page after the login. `redirect_note` describes it for a later error.
    async fn send_login_request(
        &mut self,
        step: &LoginRequest,
        process: u64,
        redirect_note: &mut String,
    ) -> Result<HttpResponse, Reason> {
        let mut name = format!("{} {}", step.method.0, step.path);
        let (mut path, mut redirects) = (step.path.clone(), 0);
        let mut to_page = None;
        loop {
            let unavailable =
                |text: String| Reason::new("no-connection", format!("login, {name}: {text}"));
            let template = RequestTemplate {
                method: &step.method.0,
                path: &path,
                body: step.body.as_deref(),
                headers: Some(&step.headers),
                operation: None,
                process,
            };
            let request = self.build_request(template, None);
            let request = request.map_err(|failure| {
                LoginState::rejection(&format!("{name}: {}", failure.reason().text))
            })?;
            let sent = self.send_request(request).await;
            let (sent_path, response) =
                sent.map_err(|failure| unavailable(failure.reason().to_string()))?;
            let status = response.status;
            let answer = ResponseVariables::new(&sent_path, &response);
            let location = answer.find_value("header.Location");
            let next = location.as_ref().and_then(Json::as_str);
            let is_same_path = next.map(|next| next.trim_end_matches('/'))
                == Some(sent_path.trim_end_matches('/'));
            let next =
                next.filter(|_| matches!(status, 307 | 308) || (status == 301 && is_same_path));
            if matches!(status, 300..400 | 404 | 405) {
                *redirect_note = format!("; {name} returned status {status}");
            }
            match (&step.ok, status, to_page) {
                (Some(ok), ..) if ok.contains(&status) => return Ok(response),
                (None, 200..400, _) if next.is_none() || self.has_credentials(&response) => {
                    return Ok(response);
                }
                (None, 404 | 405, Some(redirect)) => return Ok(redirect),
                _ => {}
            }
            // Only an error is quoted, since another body may hold a token.
            let excerpt = quote_start(&answer.body.to_string(), 200);
            let rejected = format!("{name} returned status {status}, which is not in its `ok`");
            path = match (status, next) {
                (_, Some(next)) if next != sent_path && redirects < REDIRECTS_MAX => {
                    next.to_owned()
                }
                (408 | 425 | 429 | 499.., _) => {
                    return Err(unavailable(format!("status {status}: {excerpt}")));
                }
                (400.., _) => return Err(LoginState::rejection(&format!("{rejected}: {excerpt}"))),
                _ => return Err(LoginState::rejection(&rejected)),
            };
            to_page = (!is_same_path).then_some(response);
            redirects += 1;
            name = format!(
                "{} {} (redirected with status {status})",
                step.method.0, step.path
            );
        }
    }

    /// Everything that may be secret, under the names by which the harness recognises secrets.
    fn list_credentials(&self, login: &LoginState) -> Json {
        let variables = RequestVariables {
            operation: None,
            process: 0,
            login,
            response: None,
        };
        let own = self
            .endpoint
            .api
            .operations
            .values()
            .flat_map(|call| &call.headers);
        let headers = self.endpoint.api.headers.iter().chain(own);
        let headers = headers.map(|(name, text)| json!({ name: variables.fill_header(text).ok() }));
        let templates = self.endpoint.api.all_templates();
        let used = templates
            .flat_map(template::variables)
            .map(plain_name)
            .filter(|name| name.starts_with("login.") && !is_identity_field(name))
            .filter_map(|name| find_field(&login.fields, name)?.as_str())
            .filter(|value| LoginState::may_be_token(value));
        headers
            .chain([
                login.fields.clone(),
                json!({ "secret": Vec::from_iter(used) }),
            ])
            .collect()
    }

    /// Fails if a field is missing. Its header would be left out, and the refusals taken for a bug.
    fn complete_login(&self, redirect_note: &str) -> Result<(), Reason> {
        let mut login = lock_mutex(&self.login);
        let templates = self.endpoint.api.operation_templates();
        let mut names = templates
            .iter()
            .flat_map(|(_, text)| template::variables(text))
            .map(plain_name);
        let is_missing = |name: &&str| match name.split_once('.') {
            Some(("login", _)) => find_field(&login.fields, name).is_none_or(Json::is_null),
            Some(("cookie", name)) => !login
                .cookies
                .iter_unexpired()
                .any(|cookie| cookie.name() == name),
            _ => false,
        };
        if let Some(name) = names.find(is_missing) {
            let fields = login
                .fields
                .as_object()
                .into_iter()
                .flatten()
                .map(|(name, _)| format!("login.{name}"));
            let cookies = login
                .cookies
                .iter_unexpired()
                .map(|cookie| format!("cookie.{}", cookie.name()));
            let known = Vec::from_iter(fields.chain(cookies)).join(", ");
            return Err(LoginState::rejection(&format!(
                "it returned no {name}, only [{known}]{redirect_note}"
            )));
        }
        login.is_valid = true;
        Ok(())
    }
}
