//! Finds the login among recorded requests.

use super::fields::decode_percent;
use super::recording::{RecordedRequest, RequestRecording};
use super::secrets::{
    LOGIN_WORDS, SESSION_WORDS, SecretVariables, TOKEN_FIELDS, has_password, returns_token,
    split_scheme,
};

/// How many requests may prepare the login.
const STEPS_MAX: usize = 10;

fn find_login(requests: &[RecordedRequest]) -> Option<usize> {
    let rank = |request: &RecordedRequest| {
        // The strongest sign comes first.
        let signs = [
            request.has_path_word(LOGIN_WORDS),
            has_password(request)
                && request.has_path_word(SESSION_WORDS)
                && !request.has_path_word("users"),
            has_password(request)
                && (request.has_path_word(SESSION_WORDS) || returns_token(request)),
        ];
        let is_possible = request.method == "POST" && !request.has_path_word("register signup");
        signs.iter().position(|holds| *holds && is_possible)
    };
    let ranked = requests
        .iter()
        .enumerate()
        .filter_map(|(index, request)| Some((rank(request)?, index)));
    ranked.min().map(|(_, index)| index)
}

/// Conceals the secrets of all requests. Removes those of the login from the recording, and returns them.
pub(super) fn extract_login(
    recording: &mut RequestRecording,
    variables: &mut SecretVariables,
) -> Vec<RecordedRequest> {
    let all = std::mem::take(&mut recording.requests);
    let last_step = find_login(&all);
    let mut login = Vec::<RecordedRequest>::new();
    for (index, mut request) in all.into_iter().enumerate() {
        let position = request.position;
        // A registration, or a page that sets the cookie against forged requests.
        let prepares =
            has_password(&request) || (request.method == "GET" && request.response.sets_cookie);
        let is_step = Some(index) == last_step || (Some(index) < last_step && prepares);
        if last_step.is_some() {
            let cookies = request.headers.remove("cookie").unwrap_or_default();
            for (name, value) in cookies
                .split("; ")
                .filter_map(|cookie| cookie.split_once('='))
            {
                variables.learn_response(&format!("cookie.{name}"), &decode_percent(value).into());
            }
        }
        if let Some(step) = login.last().filter(|_| Some(index) > last_step)
            && let Some(note) = guess_authorization(&mut request, step, variables)
        {
            recording.add_note(position, note);
        }
        let is_repeated = |request: &RecordedRequest| {
            login
                .iter()
                .any(|step| step.path == request.path && step.method == request.method)
        };
        if !variables.conceal_request(&mut request) {
            recording.leave_out(
                position,
                "it may hold a secret that cannot be moved to a variable",
            );
        } else if let Some(reason) = request.describe_unknown_variable().filter(|_| is_step) {
            recording.leave_out(position, &reason);
        } else if Some(index) == last_step {
            variables.learn_response("login", &request.response.body);
            login.push(request);
        } else if is_repeated(&request) && (!is_step || request.method == "GET") {
            recording.leave_out(position, "the login again");
        } else if is_step && login.len() < STEPS_MAX {
            login.push(request);
        } else {
            variables.conceal_response(&mut request);
            recording.requests.push(request);
        }
    }
    login
}

/// Completes a request whose token was not recorded: curl commands have no responses, and browsers
/// remove `Authorization` from a HAR file. Returns a note about the guess.
fn guess_authorization(
    request: &mut RecordedRequest,
    login: &RecordedRequest,
    variables: &mut SecretVariables,
) -> Option<String> {
    let body = &login.response.body;
    let (scheme, field) = match request.headers.get("authorization") {
        Some(value) if body.is_null() && !value.starts_with("Basic") => {
            let (scheme, token) = split_scheme(value)?;
            variables.learn_response("login.token", &token.into());
            (scheme, "token")
        }
        None if request.response.status.is_some() => (
            "Bearer",
            TOKEN_FIELDS
                .split(' ')
                .find(|name| body[name].is_string())?,
        ),
        _ => return None,
    };
    let value = format!("{scheme} {{{{login.{field}}}}}");
    request
        .headers
        .insert("authorization".into(), value.clone());
    Some(format!("guessed `authorization: {value}`"))
}
