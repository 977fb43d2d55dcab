//! Removes secrets from the record of a run, before it is judged.

use tribunal_results::operation::body_pattern::BodyPattern;
use tribunal_results::operation::doubt::Doubt;
use tribunal_results::operation::test_command::TestCommand;
use tribunal_results::report::text::visible;
use tribunal_results::text::{clip, join, unquoted};
use tribunal_results::{Answer, EventBody, Outcome};

use crate::program::secrets;

/// Masks the human-readable text of an event. The values that checkers judge stay unchanged.
pub(in crate::run) fn mask_event(body: &mut EventBody) {
    let mask = |text: &mut String| *text = secrets::mask_secrets(text);
    match body {
        EventBody::Complete(_, Outcome::Fail(reason) | Outcome::Info(reason)) => {
            mask(&mut reason.text);
            // Checkers compare reason codes, so a normal code must stay unchanged. But an adapter
            // may put a whole error message there, which must be masked.
            if !reason
                .code
                .chars()
                .all(|c| c.is_ascii_lowercase() || c == '-')
            {
                mask(&mut reason.code);
            }
        }
        EventBody::Complete(operation, Outcome::Ok(Answer::Custom(output)))
            if TestCommand::of(operation).is_some() =>
        {
            secrets::mask_json(output);
        }
        EventBody::Fault(event) => {
            mask(&mut event.what);
            event.skipped.iter_mut().for_each(mask);
            secrets::mask_json(&mut event.proof);
            if let Some(what) = event.injection.get_mut("what") {
                secrets::mask_json(what);
            }
            // `replay` repeats the injection, so its secrets are stored as `{{env.NAME}}`
            // references, which can be restored, instead of `***`.
            if let Some(detail) = event.injection.get_mut("detail") {
                secrets::conceal_secrets(detail);
            }
        }
        EventBody::Node(event) => mask(&mut event.detail),
        EventBody::Leader(event) => mask(&mut event.detail),
        EventBody::Invoke(_) | EventBody::Complete(..) | EventBody::Machine(_) => {}
    }
}

/// Masks the part of a response that a doubt quotes.
pub(super) fn mask_doubt(doubt: &mut Doubt) {
    *doubt.answer.pointer_mut() = secrets::mask_secrets(doubt.answer.pointer());
    // The name of the field may show that its value is a secret.
    let name = doubt
        .answer
        .pointer()
        .rsplit('/')
        .next()
        .unwrap_or_default()
        .to_owned();
    let mask = |value: serde_json::Value| {
        let mut field = serde_json::json!({ &name: value });
        secrets::mask_options(&mut field);
        field[&name].take()
    };
    match &mut doubt.answer {
        BodyPattern::Is { is, .. } => *is = mask(is.take()),
        BodyPattern::Contains { contains, .. } => {
            *contains = unquoted(&mask(contains.as_str().into()))
        }
        BodyPattern::Missing { .. } => {}
    }
}

/// Masks a request or a response, and then cuts it to one short line.
pub(in crate::run) fn quote_masked(text: &str) -> String {
    const CHARS_MAX: usize = 160;
    // A server may also return credentials that the suite does not know.
    let mut masked = serde_json::Value::String(secrets::mask_secrets(text));
    secrets::mask_options(&mut masked);
    let line = join(masked.as_str().unwrap_or_default().split_whitespace(), " ");
    clip(&visible(&line), CHARS_MAX).into_owned()
}
