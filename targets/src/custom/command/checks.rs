//! Checks the commands, templates and paths in the options of the target `command`.

use std::path::{Component, Path};

use tribunal_results::options::OptionError;

use super::template::{TemplateVariables, stray_variable};
use crate::target::membership::MemberValues;
use crate::target::program;

pub(super) fn prefix_error_path(prefix: &str, error: &OptionError) -> OptionError {
    let path = match error.path.as_str() {
        "" => prefix.to_owned(),
        path => format!("{prefix}.{path}"),
    };
    OptionError::new(path, &error.message)
}

/// Checks that the variables in a command exist, and that its program can be started.
pub(super) fn check_host_command(
    path: &str,
    command: &[String],
    variables: &TemplateVariables<'_>,
) -> Result<(), OptionError> {
    check_image_command(path, command, variables)?;
    check_program(path, command)
}

pub(super) fn check_program(path: &str, command: &[String]) -> Result<(), OptionError> {
    let Some(first) = command.first() else {
        let message = "a command needs a program: [program, argument, ...]";
        return Err(OptionError::new(path, message));
    };
    if first.contains("{{") {
        return Ok(());
    }
    let result = program::find(first).map(drop);
    result.map_err(|reason| OptionError::new(format!("{path}[0]"), reason))
}

pub(super) fn check_image_command(
    path: &str,
    command: &[String],
    variables: &TemplateVariables<'_>,
) -> Result<(), OptionError> {
    let mut words = command.iter().enumerate();
    words.try_for_each(|(i, word)| check_template(&format!("{path}[{i}]"), word, variables))
}

pub(super) fn check_template(
    path: &str,
    text: &str,
    variables: &TemplateVariables<'_>,
) -> Result<(), OptionError> {
    let result = variables.fill(text).map(drop);
    result.map_err(|message| OptionError::new(path, message))
}

pub(super) fn check_member_template(
    path: &str,
    text: &str,
    variables: &TemplateVariables<'_>,
) -> Result<(), OptionError> {
    let result = variables.fill_with(text, &MemberValues::default());
    result.map(drop).map_err(|it| OptionError::new(path, it))
}

/// Rejects template variables in an option that does not support them.
pub(super) fn reject_variables(path: &str, text: &str) -> Result<(), OptionError> {
    stray_variable(text).map_or(Ok(()), |name| reject_variable(path, name))
}

pub(super) fn reject_variable(path: &str, name: &str) -> Result<(), OptionError> {
    let advice = match path.starts_with("client") {
        true => "the adapter gets its node from `open`, and all nodes from $TRIBUNAL_ADDRS",
        false => {
            "the option supports only {{suite.dir}}, and only if the suite is read from a file"
        }
    };
    let message = format!("`{{{{{name}}}}}` is not available in this option: {advice}");
    Err(OptionError::new(path, message))
}

pub(super) fn reject_variables_in_all(path: &str, texts: &[String]) -> Result<(), OptionError> {
    let mut texts = texts.iter().enumerate();
    texts.try_for_each(|(i, text)| reject_variables(&format!("{path}[{i}]"), text))
}

pub(super) fn check_url(
    path: &str,
    url: &str,
    variables: &TemplateVariables<'_>,
) -> Result<(), OptionError> {
    check_template(path, url, variables)?;
    match url.starts_with("http://") || url.starts_with("https://") {
        true => Ok(()),
        false => Err(OptionError::new(
            path,
            "expected a URL that begins with http:// or https://",
        )),
    }
}

/// Checks that a path is within the data directory.
pub(super) fn check_relative_path(path: &str) -> Result<(), OptionError> {
    let inside = |part| matches!(part, Component::Normal(_));
    match !path.is_empty() && Path::new(path).components().all(inside) {
        true => Ok(()),
        false => {
            let message = format!("`{path}` must be a path within the node's data directory");
            Err(OptionError::new("files", message))
        }
    }
}
