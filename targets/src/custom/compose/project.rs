//! A Compose project, and errors that point to a line of its file.

use std::collections::BTreeMap;
use std::path::PathBuf;

use tribunal_results::options::OptionError;

use super::variables::ComposeVariables;

/// A Compose file, and the settings that its services share.
pub(super) struct ComposeProject {
    pub(super) folder: PathBuf,
    pub(super) name: String,
    pub(super) variables: ComposeVariables,
    /// How many services use each named volume.
    pub(super) volumes: BTreeMap<String, usize>,
    pub(super) text: String,
    pub(super) file: PathBuf,
}

impl ComposeProject {
    /// Builds an error about a field of a service, with the file name and line number.
    pub(super) fn field_error(&self, service: &str, field: &str, reason: &str) -> OptionError {
        let line = self.find_field_line(service, field);
        let line = line.map_or(String::new(), |line| format!(":{line}"));
        let file = self.file.display();
        let reason = format!("{file}{line}: `{field}` of the service `{service}`: {reason}");
        OptionError::new("file", reason)
    }

    fn find_field_line(&self, service: &str, field: &str) -> Option<usize> {
        // The parsed document has no positions, so search the text by indentation.
        let indent = |line: &str| line.len() - line.trim_start().len();
        let is_key = |line: &str, key: &str| {
            let line = line.trim_start().trim_start_matches(['"', '\'']);
            let rest = line.strip_prefix(key);
            rest.is_some_and(|rest| rest.trim_start_matches(['"', '\'']).starts_with(':'))
        };
        let mut lines = (1..).zip(self.text.lines());
        lines.find(|(_, line)| line.starts_with("services:"))?;
        let (service_line, line) = lines.find(|(_, line)| is_key(line, service))?;
        let depth = indent(line);
        let mut body = lines.take_while(|(_, line)| line.trim().is_empty() || indent(line) > depth);
        let field_line = body
            .find(|(_, line)| is_key(line, field))
            .map(|(number, _)| number);
        Some(field_line.unwrap_or(service_line))
    }
}
