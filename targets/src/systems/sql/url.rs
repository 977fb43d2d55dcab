//! What the URLs of PostgreSQL and MySQL share. Errors never quote a value: it may be a password.

use std::time::Duration;

/// The time for connecting to one server, including TLS and the login.
const DEFAULT_CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Looks up an environment variable.
pub(crate) type Environment<'a> = &'a dyn Fn(&str) -> Option<String>;

/// An environment variable of this process, unless it is empty.
pub(crate) fn read_env_variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name).filter(|value| !value.is_empty())?;
    Some(value.to_string_lossy().into_owned())
}

pub(crate) fn percent_decode(text: &str) -> Result<String, String> {
    let decoded = percent_encoding::percent_decode_str(text).decode_utf8();
    let decoded = decoded.map_err(|_| "the URL is not UTF-8 after percent-decoding")?;
    Ok(decoded.into_owned())
}

/// Splits `a=1&b=2` into names and values, which are still percent-encoded.
pub(crate) fn split_query(query: &str) -> Result<Vec<(&str, &str)>, String> {
    let pairs = query.split('&').filter(|pair| !pair.is_empty());
    let pairs: Option<_> = pairs.map(|pair| pair.split_once('=')).collect();
    // The error message does not include the parameter, since it may be the rest of a password that
    // contains `&`.
    pairs.ok_or_else(|| "a URL parameter has no `=`; percent-encode `&` and `?` in values".into())
}

pub(crate) fn unknown_parameter_error(name: &str) -> String {
    format!("unknown URL parameter `{}`", name.escape_debug())
}

/// Parses `connect_timeout`, in seconds. As in libpq, zero or less means no limit.
pub(crate) fn parse_connect_timeout(seconds: Option<&str>) -> Result<Duration, String> {
    match seconds.map(str::parse::<i32>) {
        None => Ok(DEFAULT_CONNECT_TIMEOUT),
        Some(Ok(..=0)) => Ok(Duration::MAX),
        Some(Ok(seconds)) => Ok(Duration::from_secs(seconds.unsigned_abs().into())),
        Some(Err(_)) => Err("`connect_timeout` must be a whole number of seconds".into()),
    }
}

/// Awaits `connecting`, and returns an error if it takes longer than `limit`.
pub(crate) async fn with_connect_timeout<T>(
    limit: Duration,
    connecting: impl Future<Output = Result<T, String>>,
) -> Result<T, String> {
    let result = tokio::time::timeout(limit, connecting).await;
    result.unwrap_or_else(|_| Err(format!("the server did not answer within {limit:?}")))
}
