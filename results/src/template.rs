//! Text with `{{name}}` variables.
//!
//! A variable is a `{{` and the next `}}`, with no other `{{` between them. White space around the
//! name is ignored. Values are inserted as they are, and are not searched for further variables.
//!
//! A variable with a colon may have a JSON object as its form, as in `{{cluster:{"ip": "$host"}}}`. It
//! ends only once the braces of that form are closed.

/// The reason why [`render`] failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// The variable with this name has no value.
    #[error("unknown variable `{{{{{0}}}}}`")]
    UnknownVariable(String),
    /// This template has a `{{` without a `}}`.
    #[error("`{{{{` is not closed by `}}}}` in {0:?}")]
    Unclosed(String),
}

/// Replaces every variable with the value that `lookup` returns for its name.
///
/// # Errors
/// At the first variable that has no value or is not closed.
pub fn render(
    template: &str,
    mut lookup: impl FnMut(&str) -> Option<String>,
) -> Result<String, TemplateError> {
    expand_variables(template, |name| match name {
        Some(name) => match lookup(name) {
            Some(value) => Ok(Some(value)),
            None => Err(TemplateError::UnknownVariable(name.to_owned())),
        },
        None => Err(TemplateError::Unclosed(template.to_owned())),
    })
}

/// Replaces the variables for which `lookup` returns a value, and keeps all other text as it is.
///
/// Other variables may belong to a later stage, or to the template language of another program.
pub fn substitute(template: &str, mut lookup: impl FnMut(&str) -> Option<String>) -> String {
    let Ok(text) = expand_variables::<!>(template, |name| Ok(name.and_then(&mut lookup)));
    text
}

/// The names of the variables, in order of appearance.
pub fn variables(template: &str) -> impl Iterator<Item = &str> {
    let parts = template.split(OPEN).skip(1);
    parts.filter_map(|part| Some(split_variable(part)?.0))
}

const OPEN: &str = "{{";
const CLOSE: &str = "}}";

/// Splits the text after a `{{` into the variable's name and the text that follows the variable.
fn split_variable(part: &str) -> Option<(&str, &str)> {
    let (name, _) = part.split_once(CLOSE)?;
    let mut end = name.len();
    if name.contains(':') {
        let mut open_braces = name
            .matches('{')
            .count()
            .saturating_sub(name.matches('}').count());
        while open_braces > 0 || !part[end..].starts_with(CLOSE) {
            let next = part[end..].chars().next()?;
            match next {
                '{' => open_braces += 1,
                // A single brace that closes nothing shows that the form lacks one.
                '}' => open_braces = open_braces.checked_sub(1)?,
                _ => {}
            }
            end += next.len_utf8();
        }
    }
    Some((part[..end].trim(), &part[end + CLOSE.len()..]))
}

/// Expands the variables of `template`. For each `{{`, calls `resolve` with the variable's name, or
/// with `None` if the `{{` is not closed. If `resolve` returns `Ok(None)`, the original text is
/// kept.
fn expand_variables<E>(
    template: &str,
    mut resolve: impl FnMut(Option<&str>) -> Result<Option<String>, E>,
) -> Result<String, E> {
    let mut parts = template.split(OPEN);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let variable = split_variable(part);
        match resolve(variable.map(|(name, _)| name))?.zip(variable) {
            Some((value, (_, rest))) => text.extend([value.as_str(), rest]),
            None => text.extend([OPEN, part]),
        }
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lookup(name: &str) -> Option<String> {
        match name {
            "a" => Some("1".into()),
            "nested" => Some("{{a}}".into()),
            _ => None,
        }
    }

    #[test]
    fn render_replaces_each_variable_once() {
        let text = render(r#"{"x":{{a}}} {{ a }} {{nested}} }}"#, lookup);
        assert_eq!(text.unwrap(), r#"{"x":1} 1 {{a}} }}"#);
    }

    #[test]
    fn render_rejects_unknown_and_unclosed_variables() {
        let error = |template| render(template, lookup).unwrap_err().to_string();
        assert_eq!(error("{{a}} {{ b }}"), "unknown variable `{{b}}`");
        assert_eq!(error("{{a"), r#"`{{` is not closed by `}}` in "{{a""#);
        assert!(error("{{a {{a}}").contains("not closed"));
    }

    #[test]
    fn a_form_ends_once_its_braces_are_closed() {
        for (template, expected) in [
            (r#"[{{c:{"a": 1}}}]"#, Some(r#"[<c:{"a": 1}>]"#)),
            (
                r#"{{c:{"a": {"b": "é"}}}}}"#,
                Some(r#"<c:{"a": {"b": "é"}}>}"#),
            ),
            (
                r#"{{c:{"a": {"b": {}}, "c": 2} }}"#,
                Some(r#"<c:{"a": {"b": {}}, "c": 2}>"#),
            ),
            (r#"{"v": {{json:value}}}"#, Some(r#"{"v": <json:value>}"#)),
            // Here the separator closes each object but the last.
            (r#"{{c[},]:{"a": 1}}}"#, Some(r#"<c[},]:{"a": 1>}"#)),
            ("{{'{'}}a}}", Some("<'{'>a}}")),
            (r#"[{{c:{"a": 1}}]"#, None),
            (r#"{"l": [{{c:{"a": 1}}], "m": {"n": 1}}"#, None),
        ] {
            let text = render(template, |name| Some(format!("<{name}>")));
            assert_eq!(text.ok().as_deref(), expected, "{template}");
        }
    }

    #[test]
    fn substitute_keeps_everything_else() {
        let template = "{{ a }} {{ .Names }} {{b:{{a}}}} {{a";
        assert_eq!(substitute(template, lookup), "1 {{ .Names }} {{b:1}} {{a");
        assert_eq!(
            variables(template).collect::<Vec<_>>(),
            ["a", ".Names", "a"]
        );
    }
}
