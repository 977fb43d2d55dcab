//! The requests that a client sends before its first operation.

use std::sync::Arc;

use serde_json::{Value as Json, json};
use tribunal_results::{Reason, template};

use super::fill::plain_name;
use super::sender::{RequestSender, RequestTemplate};
use super::variables::{RequestVariables, find_field, parse_body};
use crate::target::{LoginState, lock_mutex};

/// Fields of a login that hold tokens, although their names are harmless elsewhere.
const TOKEN_FIELDS: [&str; 5] = ["access", "refresh", "key", "sid", "session"];

impl RequestSender {
    pub(super) fn needs_login(&self) -> bool {
        let endpoint = &self.endpoint;
        endpoint.has_login
            && endpoint.extensions.login.is_some()
            && !lock_mutex(&self.login).is_valid
    }

    pub(super) async fn perform_login(&mut self, process: u64) -> Result<(), Reason> {
        let endpoint = Arc::clone(&self.endpoint);
        let process = lock_mutex(&self.login).begin_login(process);
        for step in endpoint.extensions.login.iter().flatten() {
            let name = format!("{} {}", step.method.name(), step.path);
            let unavailable =
                |text: String| Reason::new("no-connection", format!("login, {name}: {text}"));
            let template = RequestTemplate {
                method: step.method,
                path: &step.path,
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
            let (_, response) =
                sent.map_err(|failure| unavailable(failure.reason().to_string()))?;
            let (status, body) = (response.status, parse_body(&response.body));
            if !step
                .ok
                .as_ref()
                .map_or(status < 400, |ok| ok.contains(&status))
            {
                // Only an error is quoted, since another body may hold a token.
                let mut excerpt = String::from_iter(body.to_string().chars().take(200));
                if excerpt.len() >= 200 {
                    // A password that is cut in two would not be masked.
                    excerpt.truncate(excerpt.rfind(['"', '<']).unwrap_or(0));
                }
                return Err(match status {
                    500.. => unavailable(format!("status {status}: {excerpt}")),
                    400.. => LoginState::rejection(&format!(
                        "{name} returned status {status}, which is not in its `ok`: {excerpt}"
                    )),
                    _ => LoginState::rejection(&format!(
                        "{name} returned status {status}, which is not in its `ok`"
                    )),
                });
            }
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
        self.complete_login()
    }

    /// Everything that may be secret, under the names by which the harness recognises secrets.
    fn list_credentials(&self, login: &LoginState) -> Json {
        let variables = RequestVariables {
            operation: None,
            process: 0,
            login,
            response: None,
        };
        let own = self.endpoint.extensions.headers.values().flatten();
        let headers = self.endpoint.api.headers.iter().chain(own);
        let headers = headers.map(|(name, text)| json!({ name: variables.fill_header(text).ok() }));
        headers.chain([login.fields.clone()]).collect()
    }

    /// Fails if a field is missing. Its header would be left out, and the refusals taken for a bug.
    fn complete_login(&self) -> Result<(), Reason> {
        let mut login = lock_mutex(&self.login);
        let templates = self
            .endpoint
            .extensions
            .operation_templates(&self.endpoint.api);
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
                "it returned no {name}, only [{known}]"
            )));
        }
        login.is_valid = true;
        Ok(())
    }
}
