//! Parses the tokens of EDN: numbers, symbols, keywords.

use super::{EdnValue, OrderedFloat};
use crate::import::input::parse_plain_integer;

pub(super) fn parse_hex(text: &str) -> Option<u32> {
    parse_digits(text, 16).and_then(|code| code.try_into().ok())
}

/// Parses an unsigned integer in the given radix. Unlike `from_str_radix`, this rejects a leading
/// sign.
pub(super) fn parse_digits(text: &str, radix: u32) -> Option<i64> {
    let is_valid = text.chars().all(|c| c.is_digit(radix));
    is_valid
        .then(|| i64::from_str_radix(text, radix).ok())
        .flatten()
}

/// Names that occur in nearly every event, each also packed into an integer for fast comparison.
static COMMON: [(u64, &str); 14] = {
    let names = [
        "r", "w", "f", "append", "index", "time", "type", "process", "value", "invoke", "ok",
        "txn", "read", "write",
    ];
    let mut common = [(0, ""); 14];
    let mut i = 0;
    while i < names.len() {
        common[i] = (pack_bytes(names[i].as_bytes()), names[i]);
        i += 1;
    }
    common
};

/// Packs up to eight bytes into a number.
const fn pack_bytes(bytes: &[u8]) -> u64 {
    let (mut number, mut i) = (0, 0);
    while i < bytes.len() {
        number = number << 8 | bytes[i] as u64;
        i += 1;
    }
    number
}

/// Finds the static copy of a common name, which saves an allocation.
pub(in crate::import) fn intern_common_name(name: &[u8]) -> Option<&'static str> {
    // A longer name does not fit into the packed integer.
    if name.len() > 8 {
        return None;
    }
    let number = pack_bytes(name);
    let entry = COMMON.iter().find(|(common, _)| *common == number);
    entry.map(|(_, name)| *name)
}

/// Parses `nil`, common keywords and plain integers, which are most tokens of a history.
pub(in crate::import) fn parse_common_token(token: &[u8]) -> Option<EdnValue> {
    match token {
        b"nil" => Some(EdnValue::Nil),
        [b':', name @ ..] => {
            intern_common_name(name).map(|name| EdnValue::Keyword(name.to_owned()))
        }
        _ => {
            let (number, length) = parse_plain_integer(token)?;
            (length == token.len()).then_some(EdnValue::Int(number))
        }
    }
}

/// Parses a token that is neither a string nor a character.
pub(super) fn parse_atom(token: &str) -> Result<EdnValue, String> {
    if let Some(name) = token.strip_prefix(':') {
        return match is_valid_name(name) {
            true => Ok(EdnValue::Keyword(name.to_owned())),
            false => Err(format!("{token} is not a valid keyword")),
        };
    }
    match token {
        "" => return Err("unexpected character".into()),
        "nil" => return Ok(EdnValue::Nil),
        "true" => return Ok(EdnValue::Bool(true)),
        "false" => return Ok(EdnValue::Bool(false)),
        _ => {}
    }
    let unsigned = token.strip_prefix(['+', '-']).unwrap_or(token);
    if unsigned.starts_with(|c: char| c.is_ascii_digit()) {
        return parse_number(token, unsigned)
            .ok_or_else(|| format!("{token} is not a valid number"));
    }
    match is_valid_name(token) && !token.starts_with(['#', '\'', '`', '~', '@']) {
        true => Ok(EdnValue::Symbol(token.into())),
        false => Err(format!("{token} is not a valid symbol")),
    }
}

/// Whether text can be the name of a symbol or a keyword, with or without a namespace.
fn is_valid_name(text: &str) -> bool {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
    if !text.is_empty() && text.bytes().all(plain) {
        return true;
    }
    let (namespace, name) = match text.split_once('/') {
        Some(("", "")) => return true,
        Some((namespace, name)) => (Some(namespace), name),
        None => (None, text),
    };
    let part = |part: &str| {
        !part.is_empty() && !part.starts_with(':') && !part.ends_with(':') && !part.contains("::")
    };
    namespace.is_none_or(part)
        && (part(name) && !name.contains('/') || name == "/" && namespace.is_some())
}

fn parse_number(token: &str, unsigned: &str) -> Option<EdnValue> {
    let negative = token.starts_with('-');
    let exact = || Some(EdnValue::Exact(token.trim_start_matches('+').to_owned()));
    let is_integer = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    if let Some((numerator, denominator)) = unsigned.split_once('/') {
        let is_zero = denominator.bytes().all(|b| b == b'0');
        return (is_integer(numerator) && is_integer(denominator) && !is_zero).then(exact)?;
    }
    if let Some(digits) = unsigned.strip_suffix('M') {
        return is_decimal(digits).then(exact)?;
    }
    // As in Clojure: `0x` is hexadecimal, `2r101` has an explicit radix, and a leading zero means
    // octal.
    let plain = unsigned.strip_suffix('N').unwrap_or(unsigned);
    let hex = plain
        .strip_prefix("0x")
        .or_else(|| plain.strip_prefix("0X"));
    let radix = plain.split_once(['r', 'R']);
    let (numeral, base) = match (hex, radix) {
        (Some(hex), _) => (hex, 16),
        (None, Some((base, rest))) => (rest, base.parse().ok()?),
        (None, None) if plain.len() > 1 && plain.starts_with('0') && is_integer(plain) => {
            (plain, 8)
        }
        (None, None) => (plain, 10),
    };
    if (2..=36).contains(&base) && !numeral.is_empty() && numeral.chars().all(|c| c.is_digit(base))
    {
        let sign = if negative { "-" } else { "" };
        let parsed = i64::from_str_radix(&format!("{sign}{numeral}"), base);
        // An integer that overflows 64 bits is kept as text.
        return parsed.map_or_else(|_| exact(), |n| Some(EdnValue::Int(n)));
    }
    let float = (is_decimal(unsigned) && !is_integer(unsigned)).then(|| token.parse().ok())??;
    Some(EdnValue::Float(OrderedFloat(float)))
}

/// Whether `text` is digits with an optional fraction and exponent: `1`, `1.`, `1.5e-3`.
fn is_decimal(text: &str) -> bool {
    let (mantissa, exponent) = match text.split_once(['e', 'E']) {
        Some((mantissa, exponent)) => (mantissa, Some(exponent)),
        None => (text, None),
    };
    let is_digits = |text: &str| text.bytes().all(|b| b.is_ascii_digit());
    let (integer, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let exponent = exponent.map(|e| e.strip_prefix(['+', '-']).unwrap_or(e));
    !integer.is_empty()
        && is_digits(integer)
        && is_digits(fraction)
        && exponent.is_none_or(|e| !e.is_empty() && is_digits(e))
}
