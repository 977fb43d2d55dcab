//! Names and numbers of signals.

use nix::sys::signal::Signal;

/// The first and the last real-time signal, as Docker numbers them.
const REAL_TIME: (i32, i32) = (34, 64);

/// Parses a signal such as `SIGINT`, `int`, `2` or `SIGRTMIN+3`.
pub(super) fn parse_signal(text: &str) -> Result<i32, String> {
    let upper = text.to_uppercase();
    let name = upper.strip_prefix("SIG").unwrap_or(&upper);
    let relative = |prefix: &str, base: i32| match name.strip_prefix(prefix)? {
        "" => Some(base),
        offset => base.checked_add(offset.parse().ok()?),
    };
    let named = format!("SIG{name}").parse::<Signal>().ok();
    (named.map(|signal| signal as i32))
        .or_else(|| name.parse().ok())
        .or_else(|| relative("RTMIN", REAL_TIME.0))
        .or_else(|| relative("RTMAX", REAL_TIME.1))
        .filter(|number| (1..=REAL_TIME.1).contains(number))
        .ok_or_else(|| format!("unknown signal `{text}`"))
}
