//! Reads a Procfile, in which each line names a process and its command.

/// One process of a Procfile.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProcfileEntry {
    /// The name before the colon.
    pub name: String,
    /// The command, for a shell.
    pub command: String,
}

/// Parses the lines of the form `name: command`, and skips comments and blank lines.
///
/// # Errors
/// The first other line, with its number.
pub fn parse(text: &str) -> Result<Vec<ProcfileEntry>, String> {
    let is_name = |name: &str| {
        let is_allowed = |letter: char| letter.is_alphanumeric() || "-_.".contains(letter);
        !name.is_empty() && name.chars().all(is_allowed)
    };
    let mut entries = Vec::new();
    for (number, line) in (1..).zip(text.trim_start_matches('\u{feff}').lines()) {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        match line.split_once(':') {
            Some((name, command)) if is_name(name.trim_end()) && !command.is_empty() => {
                entries.push(ProcfileEntry {
                    name: name.trim_end().to_owned(),
                    command: command.trim_start().to_owned(),
                });
            }
            _ => {
                return Err(format!(
                    "line {number} does not have the form `name: command`"
                ));
            }
        }
    }
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_procfile_may_have_comments_and_any_line_ends() {
        let text = "\u{feff}# members\r\n\r\nkv-1: ./kv --at a:1\r\n  kv_2 :./kv\n#kv3: ./kv";
        let entries = parse(text).unwrap();
        let entries = entries.iter().map(|entry| [&entry.name, &entry.command]);
        assert_eq!(
            Vec::from_iter(entries),
            [["kv-1", "./kv --at a:1"], ["kv_2", "./kv"]]
        );
    }

    #[test]
    fn no_line_is_silently_left_out() {
        for line in ["./kv --at a:1", "kv:", ": ./kv", "kv"] {
            let error = parse(&format!("a: b\n{line}")).unwrap_err();
            assert!(error.starts_with("line 2 "), "{line}: {error}");
        }
    }
}
