//! libpq's password file, whose lines are `HOST:PORT:DATABASE:USER:PASSWORD`.

use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

/// Reads the file. A missing file has no entries.
pub(super) fn read_passfile(path: &Path) -> Result<Vec<u8>, String> {
    let unreadable = |e: io::Error| format!("cannot read {}: {e}", path.display());
    let metadata = match path.metadata() {
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
        other => other.map_err(unreadable)?,
    };
    if !metadata.is_file() || metadata.permissions().mode() & 0o077 != 0 {
        return Err(format!(
            "the password file {} must be a regular file that only its owner can access (chmod 600)",
            path.display()
        ));
    }
    std::fs::read(path).map_err(unreadable)
}

/// The password of the first line that matches host, port, database and user.
pub(super) fn find_password(file: &[u8], wanted: [&str; 4]) -> Option<Vec<u8>> {
    let lines = file.split(|byte| *byte == b'\n');
    lines.filter(|it| !it.starts_with(b"#")).find_map(|line| {
        let mut rest = line.strip_suffix(b"\r").unwrap_or(line);
        for wanted in wanted {
            let is_wildcard = rest.starts_with(b"*:");
            let (field, after) = split_field(rest);
            rest = after.filter(|_| is_wildcard || field == wanted.as_bytes())?;
        }
        Some(split_field(rest).0)
    })
}

/// Returns the first field without its escapes, and the text after its colon.
fn split_field(line: &[u8]) -> (Vec<u8>, Option<&[u8]>) {
    let (mut field, mut bytes) = (Vec::new(), line.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b':' => return (field, Some(bytes.as_slice())),
            b'\\' => field.push(*bytes.next().unwrap_or(byte)),
            _ => field.push(*byte),
        }
    }
    (field, None)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_matching_line_counts() {
        let file =
            b"#h:1:d:u:no\nh:1:d:u\n\\*:1:d:u:no\n\\:\\:1:*:*:u:a\\:b\\\\\r\n*:1:d:u:c\nh:1:d:u:no";
        let find = |wanted| find_password(file, wanted);
        assert_eq!(find(["::1", "1", "d", "u"]).unwrap(), b"a:b\\");
        assert_eq!(find(["h", "1", "d", "u"]).unwrap(), b"c");
        assert_eq!(find(["h", "2", "d", "u"]), None);
    }
}
