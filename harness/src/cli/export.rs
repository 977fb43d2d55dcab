//! `tribunal export`: writes a history for other tools.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufWriter, Read as _, Write};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use clap::builder::PossibleValuesParser;
use tempfile::TempPath;
use tribunal_results::export::{self, ExportError, ExportFormat, ExportedHistory, FORMATS};
use tribunal_results::journal::JournalHeader;
use tribunal_results::report::text::{counted, some_of};
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::{History, NodeId, import};

use super::outside::{self, CheckProgress};
use super::{CliError, CliResult, exit};
use crate::judge::{child, show};
use crate::program::terminal;

/// The beginning of a file that is enough to detect its format.
const HEAD_BYTES: u64 = 8 << 10;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  tribunal export results/runs/demo/latest --output demo.json
                                    open demo.json in https://ui.perfetto.dev
  tribunal export results/runs/demo/latest --format jepsen-edn > history.edn
  tribunal export results/runs/demo/latest --format jepsen-edn --by-key --output keys
                                    for Knossos, which checks one object per history
  tribunal export results/runs/demo/latest --format elle-json --output history.json
                                    of several keys: history-k1.json, history-k2.json, …

Formats:
  trace        Chrome's trace event format: operations, faults, states of nodes, leaders
  jepsen-edn   Jepsen's history.edn, for Elle and Knossos
  elle-json    the same as JSON, for elle-cli: one file per key
  jsonl        Tribunal's own

If the format cannot express an operation, nothing is written, and the exit code is 64.")]
pub(super) struct ExportArgs {
    /// Run directory, or history file in any format that `tribunal check` reads
    record: PathBuf,
    /// Output format
    #[arg(long, short, value_name = "FORMAT", default_value = "trace", value_parser = formats())]
    format: String,
    /// Output file [default: standard output]
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Write one history per key, into the directory given by --output
    #[arg(long, requires = "output")]
    by_key: bool,
}

/// File names that are printed after writing, at most.
const NAMED_MAX: usize = 8;
/// Of the part of a file name that is made from a key, in bytes.
const NAME_MAX: usize = 100;

fn formats() -> PossibleValuesParser {
    FORMATS.map(|format| format.name).into()
}

pub(super) fn export(args: &ExportArgs) -> CliResult {
    let format = export::find(&args.format)
        .with_context(|| format!("unknown format {}", args.format))
        .map_err(CliError::usage)?;
    let (header, history, clients) = read(&args.record).map_err(CliError::usage)?;
    if let Some(file) = &args.output {
        super::output::check_not_input(file, &args.record)?;
        super::output::check_not_input(file, &RunDir::at(&args.record).history())?;
    }
    let exported = ExportedHistory {
        header: &header,
        history: &history,
        clients,
    };
    let objects = history.keys().len();
    // The history of one key would lack what transactions did to it.
    let divisible = history.calls().iter().all(|c| c.operation.key().is_some());
    match &args.output {
        Some(_) if args.by_key && !divisible => Err(usage!(
            "cannot write one history per key: the history has transactions on several keys"
        )),
        Some(dir) if args.by_key => each_key(format, &PerKeyFiles::within(dir, format), &exported),
        output if format.one_object && divisible && objects > 1 => {
            let name = format.name;
            match output {
                Some(folder) if folder.is_dir() => Ok(()),
                whole_file => {
                    note!(
                        "readers of {name} take a history for that of one object, but this one has \
                         {objects}: with --output FILE there is also a file for each"
                    );
                    whole(format, whole_file.as_deref(), &exported)
                }
            }?;
            let each = |path: &PathBuf| each_key(format, &PerKeyFiles::of(path, format), &exported);
            output.as_ref().map_or(Ok(()), each)
        }
        output => {
            if objects > 1 && format.name == "jepsen-edn" {
                note!(
                    "Knossos and elle-cli check one object per history, but this one has \
                     {objects}: use --by-key to write one history for each"
                );
            }
            whole(format, output.as_deref(), &exported)
        }
    }?;
    Ok(exit::PASS)
}

fn whole(
    format: &ExportFormat,
    output: Option<&Path>,
    exported: &ExportedHistory<'_>,
) -> Result<(), CliError> {
    let Some(path) = output else {
        let mut output = BufWriter::with_capacity(1 << 16, terminal::RawStdout);
        return write(format, &mut output, exported, Path::new("standard output"));
    };
    // A rename would replace a link, a pipe or a device such as /dev/stdout with a file.
    if path
        .symlink_metadata()
        .is_ok_and(|it| !it.is_file() && !it.is_dir())
    {
        let file = File::create(path);
        let file = file.with_context(|| format!("cannot write {}", path.display()));
        let mut output = BufWriter::new(file.map_err(CliError::usage)?);
        write(format, &mut output, exported, path)?;
    } else {
        keep(prepared(format, path, exported)?, path)?;
    }
    let operations = counted(exported.history.calls().len() as u64, "operation");
    note!("{operations} written to {}", path.display());
    Ok(())
}

struct PerKeyFiles {
    folder: PathBuf,
    before: String,
    after: String,
}

impl PerKeyFiles {
    /// `DIR/KEY.json`
    fn within(folder: &Path, format: &ExportFormat) -> Self {
        let ending = match format.name {
            "jepsen-edn" => "edn",
            "jsonl" => "jsonl",
            _ => "json",
        };
        Self {
            folder: folder.to_owned(),
            before: String::new(),
            after: format!(".{ending}"),
        }
    }

    /// Like `within` if the path is a directory; otherwise `NAME-KEY.json` beside it.
    fn of(path: &Path, format: &ExportFormat) -> Self {
        if path.is_dir() {
            return Self::within(path, format);
        }
        let part = |part: Option<&OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
        let ending = path.extension().map(|_| part(path.extension()));
        Self {
            folder: path.parent().unwrap_or(Path::new("")).to_owned(),
            before: part(path.file_stem()) + "-",
            after: ending.map_or(String::new(), |ending| format!(".{ending}")),
        }
    }
}

/// Writes the history of each key to its own file: all of them or none.
fn each_key(
    format: &ExportFormat,
    place: &PerKeyFiles,
    exported: &ExportedHistory<'_>,
) -> Result<(), CliError> {
    let cannot = || format!("cannot write to {}", place.folder.display());
    std::fs::create_dir_all(&place.folder)
        .with_context(cannot)
        .map_err(CliError::usage)?;
    let mut taken = HashSet::new();
    let mut parts = Vec::new();
    for (key, history) in exported.history.by_key() {
        let of_key = ExportedHistory {
            history: &history,
            ..*exported
        };
        let name = file_name(&key.to_string(), &mut taken);
        let name = format!("{}{name}{}", place.before, place.after);
        let path = place.folder.join(name);
        parts.push((prepared(format, &path, &of_key)?, path));
    }
    let named = parts.iter().map(|(_, path)| path.display().to_string());
    let named = some_of(named, NAMED_MAX);
    let keys = counted(parts.len() as u64, "key");
    for (part, path) in parts {
        keep(part, &path)?;
    }
    note!("{keys} written, one per file: {}", named.join(", "));
    Ok(())
}

/// Makes a unique file name from a key. Special characters are replaced by their code.
fn file_name(key: &str, taken: &mut HashSet<String>) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let each = key.chars().map(|c| match plain(c) {
        true => c.to_string(),
        false => format!("%{:x}", u32::from(c)),
    });
    let mut name: String = each.collect();
    name.truncate(NAME_MAX);
    let numbered = (2..).map(|n| format!("{name}~{n}"));
    // Some file systems ignore case.
    let mut free = Some(name.clone())
        .filter(|name| !name.is_empty())
        .into_iter()
        .chain(numbered);
    free.find(|name| taken.insert(name.to_lowercase()))
        .unwrap_or(name)
}

/// Writes a temporary file in the directory of `path`.
fn prepared(
    format: &ExportFormat,
    path: &Path,
    exported: &ExportedHistory<'_>,
) -> Result<TempPath, CliError> {
    let folder = match path.parent() {
        Some(folder) if folder != Path::new("") => folder,
        _ => Path::new("."),
    };
    let cannot = || format!("cannot write {}", path.display());
    let part = tempfile::NamedTempFile::new_in(folder)
        .with_context(cannot)
        .map_err(CliError::usage)?;
    let mut output = BufWriter::with_capacity(1 << 18, part);
    write(format, &mut output, exported, path)?;
    let part = output.into_inner().map_err(|e| e.into_error());
    Ok(part.with_context(cannot)?.into_temp_path())
}

fn keep(part: TempPath, path: &Path) -> Result<(), CliError> {
    part.persist(path)
        .with_context(|| format!("cannot write {}", path.display()))?;
    readable_by_others(path);
    Ok(())
}

/// Only the owner can read a temporary file, but others need the exported one.
fn readable_by_others(path: &Path) {
    use std::os::unix::fs::PermissionsExt as _;
    let mode = std::fs::Permissions::from_mode(0o644);
    if let Err(e) = std::fs::set_permissions(path, mode) {
        tracing::warn!("cannot let others read {}: {e}", path.display());
    }
}

fn write(
    format: &ExportFormat,
    output: &mut dyn Write,
    exported: &ExportedHistory<'_>,
    to: &Path,
) -> Result<(), CliError> {
    let written = export::write(format, output, exported);
    match written.and_then(|()| Ok(output.flush()?)) {
        Ok(()) => Ok(()),
        // The reader has closed the pipe, which is no error.
        Err(ExportError::Io(e)) if e.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        Err(e @ ExportError::Inexpressible { .. }) => Err(CliError::usage(e)),
        Err(e) => Err(anyhow::Error::new(e)
            .context(format!("cannot write {}", to.display()))
            .into()),
    }
}

/// Reads a run, or a history file of any format. The number of clients is only known for runs.
fn read(record: &Path) -> anyhow::Result<(JournalHeader, History, Option<u64>)> {
    if record.is_dir() {
        if let Some(file) = outside::history_in(record)? {
            return read(&file);
        }
        let dir = RunDir::at(record);
        let journal = child::history(&dir.history())?;
        let info: Option<RunInfo> = show::read_json(&dir.info()).ok();
        let clients = info.and_then(|info| u64::try_from(info.clients).ok());
        return Ok((journal.header, journal.history, clients));
    }
    let file = File::open(record).with_context(|| format!("cannot open {}", record.display()))?;
    let mut head = Vec::new();
    file.take(HEAD_BYTES).read_to_end(&mut head)?;
    let plain = head.starts_with(b"{");
    if plain && import::detect(&head, None).is_some_and(|format| format.name == "jsonl") {
        let journal = child::history(record)?;
        return Ok((journal.header, journal.history, None));
    }
    let imported = outside::read(record, None, None, &CheckProgress::of("reading"))?;
    for note in &imported.notes {
        note!("{}: {note}", record.display());
    }
    let mut header = JournalHeader::new(None, nodes_of(&imported.history));
    header.assume = imported.assume;
    Ok((header, imported.history, None))
}

/// The nodes to which clients were bound, if the history names them.
fn nodes_of(history: &History) -> Vec<String> {
    let nodes = history.calls().iter().filter_map(|call| call.node.as_ref());
    let nodes: std::collections::BTreeSet<&NodeId> = nodes.collect();
    nodes.into_iter().map(ToString::to_string).collect()
}
