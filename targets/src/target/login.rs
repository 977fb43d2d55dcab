//! What a worker keeps of its login, across connections and process numbers.
#![cfg_attr(
    not(feature = "http"),
    allow(dead_code, reason = "only the HTTP client logs in")
)]

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use serde_json::{Value as Json, json};
use tribunal_results::Reason;
use tribunal_results::operation::client_failure::ClientFailure;

/// A shorter value is ordinary data, such as a user's name, which refusals must still show.
const TOKEN_LENGTH_MIN: usize = 16;
/// Some servers change a cookie with each response, and each secret slows down the masking.
const TOKENS_MAX: usize = 50;

pub type SharedLogin = Arc<Mutex<LoginState>>;

#[derive(Default)]
pub struct LoginState {
    /// False until the login is complete, and after the system has rejected its credentials.
    pub(crate) is_valid: bool,
    /// Whether the system has ended a login since the session last asked.
    pub(crate) has_expired: bool,
    /// The fields of the login's responses.
    pub(crate) fields: Json,
    #[cfg(feature = "http")]
    pub(crate) cookies: cookie_store::CookieStore,
    /// The names of the cookies that a login has set.
    pub(crate) own_cookies: BTreeSet<String>,
    /// Credentials that the harness must still learn to mask.
    pub(crate) new_credentials: Vec<Json>,
    tokens_noted: usize,
    first_process: Option<u64>,
}

impl LoginState {
    /// Forgets the fields of the last login. Returns the process number of the first, which may name an account.
    pub(crate) fn begin_login(&mut self, process: u64) -> u64 {
        let first = *self.first_process.get_or_insert(process);
        self.fields = json!({ "process": first });
        first
    }

    #[cfg(feature = "http")]
    pub(crate) fn remove_own_cookies(&mut self) {
        let own = self
            .cookies
            .iter_any()
            .filter(|it| self.own_cookies.contains(it.name()));
        for cookie in Vec::from_iter(own.cloned()) {
            self.cookies
                .remove(&String::from(&cookie.domain), &cookie.path, cookie.name());
        }
    }

    pub(crate) const fn may_be_token(value: &str) -> bool {
        value.len() >= TOKEN_LENGTH_MIN
    }

    /// Notes a value that is secret, unless it is short.
    pub(crate) fn note_token(&mut self, value: &str) {
        if Self::may_be_token(value) && self.tokens_noted < TOKENS_MAX {
            self.tokens_noted += 1;
            self.new_credentials.push(json!({ "secret": value }));
        }
    }

    /// The reason for which an operation is not sent after the system has rejected the login.
    pub(crate) fn rejection(text: &str) -> Reason {
        Reason::new("not-sent", ClientFailure::RejectedLogin.describe(text))
    }

    pub fn is_rejection(reason: &Reason) -> bool {
        ClientFailure::of(reason) == Some(ClientFailure::RejectedLogin)
    }
}
