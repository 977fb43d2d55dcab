//! `init --requests`: drafts suites from curl commands or a HAR file. It sends no request, and the
//! recorded host appears in no suite.
//!
//! | module | what it does |
//! |---|---|
//! | `recording` | the requests, whatever their format |
//! | `shell`, `curl`, `har` | read the formats |
//! | `credentials` | finds the login, and replaces secrets by variables |
//! | `operations` | names the operations, and links their ids |
//! | `render` | writes the suites |

mod credentials;
mod curl;
mod har;
mod operations;
mod recording;
mod render;
mod shell;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufReader, Read as _};
use std::path::Path;

use anyhow::{Context as _, ensure};
use tribunal_results::import::decode_text;
use tribunal_results::text::join;

use super::GeneratedFile;
use crate::program::secrets::referenced_variables;

const FILE_BYTES_MAX: u64 = 256 << 20;

pub(crate) struct DraftedSuites {
    pub(crate) files: Vec<GeneratedFile>,
    /// What was left out or guessed, each with its line or entry.
    pub(crate) notes: Vec<String>,
}

/// The suites start their nodes in the same way as the one among `others`.
pub(crate) fn draft_suites(path: &Path, others: &[GeneratedFile]) -> anyhow::Result<DraftedSuites> {
    let mut bytes = Vec::new();
    decode_text(BufReader::new(File::open(path)?))?
        .take(FILE_BYTES_MAX + 1)
        .read_to_end(&mut bytes)?;
    ensure!(
        bytes.len() as u64 <= FILE_BYTES_MAX,
        "it is larger than 256 MiB; export only the Fetch/XHR requests"
    );
    let text = String::from_utf8(bytes).context("save it in UTF-8")?;
    let mut recording = match text.trim_start().starts_with('{') {
        true => har::read_har(&text)?,
        false => curl::read_curl_commands(&text),
    };
    recording.keep_usable();
    let login = credentials::extract_login(&mut recording);
    let operations = operations::draft_operations(&mut recording);
    let mut notes = recording.into_notes();
    ensure!(
        !operations.is_empty(),
        "it has no request to test; expected curl commands or a HAR file\n{}",
        notes.join("\n")
    );
    let files = render::render_suites(&login, &operations, others);
    let variables: BTreeSet<_> = files
        .iter()
        .flat_map(|file| referenced_variables(&file.text))
        .collect();
    notes.extend((!variables.is_empty()).then(|| {
        format!(
            "the suite needs the environment variables {}",
            join(variables, ", ")
        )
    }));
    Ok(DraftedSuites { files, notes })
}
