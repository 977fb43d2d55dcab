//! Finds the end of a shell command, and rewrites what `shlex` cannot split: variables, and the
//! `$'…'` of browsers. Nothing is executed.

use std::collections::BTreeMap;
use std::str::Chars;

fn take_while<'a>(rest: &mut Chars<'a>, is_part: impl Fn(char) -> bool) -> &'a str {
    let text = rest.as_str();
    let (taken, after) = text.split_at(text.find(|c| !is_part(c)).unwrap_or(text.len()));
    *rest = after.chars();
    taken
}

pub(super) const fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_'
}

/// Reads up to the end of `$'…'`.
fn read_ansi_string(rest: &mut Chars<'_>) -> Option<String> {
    let mut units = Vec::new();
    let read_number = |rest: &mut Chars<'_>, length, radix| {
        u16::from_str_radix(&String::from_iter(rest.take(length)), radix).ok()
    };
    loop {
        match rest.next()? {
            '\'' => return String::from_utf16(&units).ok(),
            '\\' => units.push(match rest.next()? {
                'n' => 10,
                'r' => 13,
                't' => 9,
                '0' => read_number(rest, 2, 8)?,
                'x' => read_number(rest, 2, 16)?,
                'u' => read_number(rest, 4, 16)?,
                other => u16::try_from(other).ok()?,
            }),
            other => units.extend_from_slice(other.encode_utf16(&mut [0; 2])),
        }
    }
}

/// Reads the words of one command. A variable that is not among `variables` becomes `{{env.NAME}}`.
/// A `|` is a word of its own, and a `)` ends the command.
pub(super) fn read_words(
    rest: &mut Chars<'_>,
    variables: &BTreeMap<String, String>,
) -> Result<Vec<String>, &'static str> {
    const UNCLOSED: &str = "a quote is not closed";
    let (mut text, mut quote, mut problem) = (String::new(), None, None);
    let single_quoted = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
    while let Some(next) = rest.next() {
        let following = rest.clone().next().unwrap_or_default();
        match (next, following, quote) {
            ('{', '{', _) => problem = Some("it contains `{{`, which begins a variable in a suite"),
            ('\'' | '"', ..) if quote.is_none_or(|open| open == next) => {
                quote = quote.xor(Some(next));
                text.push(next);
            }
            (_, _, Some('\'')) => text.push(next),
            ('\\', '\n', _) => drop(rest.next()),
            ('\\', ..) => text.extend([next].into_iter().chain(rest.next())),
            ('^', '"' | '\n', None) => {
                problem = Some("it is quoted for cmd.exe; copy it as cURL (bash)")
            }
            // These only make a value unique, as the suite does.
            ('$', ..)
                if ["(uuidgen)", "(date +%s"]
                    .iter()
                    .any(|it| rest.as_str().starts_with(it)) =>
            {
                rest.find(|c| *c == ')');
                text.push('1');
            }
            ('$', '(', _) | ('`', ..) => problem = Some("it needs the output of another command"),
            ('$', '\'', None) => {
                rest.next();
                text += &single_quoted(&read_ansi_string(rest).ok_or(UNCLOSED)?);
            }
            ('$', ..) if following == '{' || is_name_character(following) => {
                let name = match following {
                    '{' => String::from_iter(rest.skip(1).take_while(|c| *c != '}')),
                    _ => take_while(rest, is_name_character).into(),
                };
                let name = take_while(&mut name.chars(), is_name_character);
                let value = variables
                    .get(name)
                    .cloned()
                    .unwrap_or_else(|| format!("{{{{env.{name}}}}}"));
                let mark = String::from_iter(quote);
                text += &format!("{mark}{}{mark}", single_quoted(&value));
            }
            ('#', _, None) if text.ends_with(' ') => drop(take_while(rest, |c| c != '\n')),
            ('\n' | ';' | ')', _, None) | ('&', '&', None) => break,
            ('|', _, None) => text += " | ",
            _ => text.push(next),
        }
    }
    problem.map_or_else(|| shlex::split(&text).ok_or(UNCLOSED), Err)
}
