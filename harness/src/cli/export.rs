//! `tribunal export`: writes a history for other tools.

use std::collections::HashSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufWriter, Read as _, Write};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use clap::builder::PossibleValuesParser;
use tribunal_results::export::{self, ExportError, ExportFormat, ExportedHistory, FORMATS};
use tribunal_results::history::journal::JournalHeader;
use tribunal_results::report::text::{counted, some_of};
use tribunal_results::run::{RunDir, RunInfo};
use tribunal_results::{History, NodeId, import};

use super::history_input::{self, CheckProgress};
use super::{CliError, CliResult, exit};
use crate::program::escape::EscapingWriter;
use crate::program::temporary::{SHARED, TemporaryName, TemporaryPath};
use crate::program::terminal;
use crate::record;

/// Number of leading bytes that suffice to detect the format of a file.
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
    #[arg(long, short, value_name = "FORMAT", default_value = "trace", value_parser = format_parser())]
    format: String,
    /// Output file [default: standard output]
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Write one history per key, into the directory given by --output
    #[arg(long, requires = "output")]
    by_key: bool,
}

/// Maximum number of file names that are printed after writing.
const LISTED_FILES_MAX: usize = 8;
/// Maximum length of the part of a file name that comes from a key, in bytes.
const NAME_MAX: usize = 100;

fn format_parser() -> PossibleValuesParser {
    FORMATS.map(|format| format.name).into()
}

pub(super) fn run_export(args: &ExportArgs) -> CliResult {
    let format = export::find(&args.format)
        .with_context(|| format!("unknown format {}", args.format))
        .map_err(CliError::usage)?;
    let (header, history, clients) = read_history(&args.record).map_err(CliError::usage)?;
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
    // Transactions span several keys, so a history with them cannot be split by key.
    let divisible = history.calls().iter().all(|c| c.operation.key().is_some());
    match &args.output {
        Some(_) if args.by_key && !divisible => Err(usage!(
            "cannot write one history per key: the history has transactions on several keys"
        )),
        Some(dir) if args.by_key => {
            write_per_key(format, &PerKeyFiles::in_directory(dir, format), &exported)
        }
        output if format.one_object && divisible && objects > 1 => {
            let name = format.name;
            match output {
                Some(folder) if folder.is_dir() => Ok(()),
                whole_file => {
                    note!(
                        "tools that read {name} expect one object per history, but this one has \
                         {objects}; --output FILE also writes one file per object"
                    );
                    write_single_file(format, whole_file.as_deref(), &exported)
                }
            }?;
            let each = |path: &PathBuf| {
                write_per_key(format, &PerKeyFiles::from_path(path, format), &exported)
            };
            output.as_ref().map_or(Ok(()), each)
        }
        output => {
            if objects > 1 && format.name == "jepsen-edn" {
                note!(
                    "Knossos and elle-cli check one object per history, but this one has \
                     {objects}: use --by-key to write one history for each"
                );
            }
            write_single_file(format, output.as_deref(), &exported)
        }
    }?;
    Ok(exit::PASS)
}

fn write_single_file(
    format: &ExportFormat,
    output: Option<&Path>,
    exported: &ExportedHistory<'_>,
) -> Result<(), CliError> {
    let Some(path) = output else {
        let mut output =
            BufWriter::with_capacity(1 << 16, EscapingWriter::new(terminal::RawStdout));
        return write_history(format, &mut output, exported, Path::new("standard output"));
    };
    // A rename would replace a link, a pipe or a device such as /dev/stdout with a file.
    if path
        .symlink_metadata()
        .is_ok_and(|metadata| !metadata.is_file() && !metadata.is_dir())
    {
        let file = File::create(path);
        let file = file.with_context(|| format!("cannot write {}", path.display()));
        let mut output = BufWriter::new(file.map_err(CliError::usage)?);
        write_history(format, &mut output, exported, path)?;
    } else {
        move_into_place(write_temporary(format, path, exported)?, path)?;
    }
    let operations = counted(exported.history.calls().len() as u64, "operation");
    note!("{operations} written to {}", path.display());
    Ok(())
}

struct PerKeyFiles {
    folder: PathBuf,
    prefix: String,
    suffix: String,
}

impl PerKeyFiles {
    /// Names the files `DIR/KEY.json`.
    fn in_directory(folder: &Path, format: &ExportFormat) -> Self {
        let extension = match format.name {
            "jepsen-edn" => "edn",
            "jsonl" => "jsonl",
            _ => "json",
        };
        Self {
            folder: folder.to_owned(),
            prefix: String::new(),
            suffix: format!(".{extension}"),
        }
    }

    /// Like `in_directory` if `path` is a directory. Otherwise names the files `NAME-KEY.json`,
    /// next to `path`.
    fn from_path(path: &Path, format: &ExportFormat) -> Self {
        if path.is_dir() {
            return Self::in_directory(path, format);
        }
        let part = |part: Option<&OsStr>| part.unwrap_or_default().to_string_lossy().into_owned();
        let extension = path.extension().map(|_| part(path.extension()));
        Self {
            folder: path.parent().unwrap_or(Path::new("")).to_owned(),
            prefix: part(path.file_stem()) + "-",
            suffix: extension.map_or(String::new(), |extension| format!(".{extension}")),
        }
    }
}

/// Writes the history of each key to its own file. Writes nothing if one key cannot be exported.
fn write_per_key(
    format: &ExportFormat,
    files: &PerKeyFiles,
    exported: &ExportedHistory<'_>,
) -> Result<(), CliError> {
    let context = || format!("cannot write to {}", files.folder.display());
    std::fs::create_dir_all(&files.folder)
        .with_context(context)
        .map_err(CliError::usage)?;
    let mut used_names = HashSet::new();
    let mut parts = Vec::new();
    for (key, history) in exported.history.by_key() {
        let of_key = ExportedHistory {
            history: &history,
            ..*exported
        };
        let name = unique_file_name(&key.to_string(), &mut used_names);
        let name = format!("{}{name}{}", files.prefix, files.suffix);
        let path = files.folder.join(name);
        parts.push((write_temporary(format, &path, &of_key)?, path));
    }
    let named = parts.iter().map(|(_, path)| path.display().to_string());
    let named = some_of(named, LISTED_FILES_MAX);
    let keys = counted(parts.len() as u64, "key");
    // Give the temporary files their final names only after every key was exported, so that an
    // error leaves no partial export.
    for (part, path) in parts {
        move_into_place(part, &path)?;
    }
    note!("{keys} written, one per file: {}", named.join(", "));
    Ok(())
}

/// Makes a unique file name from a key. Special characters are replaced by their code.
fn unique_file_name(key: &str, used_names: &mut HashSet<String>) -> String {
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '_';
    let each = key.chars().map(|c| match plain(c) {
        true => c.to_string(),
        false => format!("%{:x}", u32::from(c)),
    });
    let mut name: String = each.collect();
    name.truncate(NAME_MAX);
    let numbered = (2..).map(|n| format!("{name}~{n}"));
    // Compare names case-insensitively, since some file systems ignore case.
    let mut free = Some(name.clone())
        .filter(|name| !name.is_empty())
        .into_iter()
        .chain(numbered);
    free.find(|name| used_names.insert(name.to_lowercase()))
        .unwrap_or(name)
}

/// Writes a temporary file in the directory of `path`.
fn write_temporary(
    format: &ExportFormat,
    path: &Path,
    exported: &ExportedHistory<'_>,
) -> Result<TemporaryPath, CliError> {
    // The same directory means the same file system, so the final rename is atomic.
    let folder = match path.parent() {
        Some(folder) if folder != Path::new("") => folder,
        _ => Path::new("."),
    };
    let context = || format!("cannot write {}", path.display());
    let (file, part) = TemporaryPath::create_file(folder, TemporaryName::HIDDEN, SHARED)
        .with_context(context)
        .map_err(CliError::usage)?;
    let mut output = BufWriter::with_capacity(1 << 18, file);
    write_history(format, &mut output, exported, path)?;
    Ok(part)
}

fn move_into_place(part: TemporaryPath, path: &Path) -> Result<(), CliError> {
    part.rename(path)
        .with_context(|| format!("cannot write {}", path.display()))?;
    Ok(())
}

fn write_history(
    format: &ExportFormat,
    output: &mut dyn Write,
    exported: &ExportedHistory<'_>,
    destination: &Path,
) -> Result<(), CliError> {
    let written = export::write(format, output, exported);
    match written.and_then(|()| Ok(output.flush()?)) {
        Ok(()) => Ok(()),
        // The program that reads our output, such as `head`, has closed the pipe. That is not an
        // error.
        Err(ExportError::Io(e)) if e.kind() == std::io::ErrorKind::BrokenPipe => Ok(()),
        Err(e @ ExportError::Inexpressible { .. }) => Err(CliError::usage(e)),
        Err(e) => Err(anyhow::Error::new(e)
            .context(format!("cannot write {}", destination.display()))
            .into()),
    }
}

/// Reads the history of a run directory, or a history file of any format. Returns its header, the
/// history, and the number of clients, which is only known for run directories.
fn read_history(record: &Path) -> anyhow::Result<(JournalHeader, History, Option<u64>)> {
    if record.is_dir() {
        if let Some(file) = history_input::find_history_in(record)? {
            return read_history(&file);
        }
        let dir = RunDir::at(record);
        let journal = record::history(&dir.history())?;
        let info: Option<RunInfo> = record::read_json(&dir.info()).ok();
        let clients = info.and_then(|info| u64::try_from(info.clients).ok());
        return Ok((journal.header, journal.history, clients));
    }
    let file = File::open(record).with_context(|| format!("cannot open {}", record.display()))?;
    let mut head = Vec::new();
    file.take(HEAD_BYTES).read_to_end(&mut head)?;
    // Read a history in Tribunal's own format directly rather than through the importer, so that
    // its header is preserved.
    let plain = head.starts_with(b"{");
    if plain && import::detect(&head, None).is_some_and(|format| format.name == "jsonl") {
        let journal = record::history(record)?;
        return Ok((journal.header, journal.history, None));
    }
    let imported =
        history_input::import_history(record, None, None, &CheckProgress::start("reading"))?;
    for note in &imported.notes {
        note!("{}: {note}", record.display());
    }
    let mut header = JournalHeader::new(None, client_node_names(&imported.history));
    header.assume = imported.assume;
    Ok((header, imported.history, None))
}

/// The nodes to which clients were bound, if the history names them.
fn client_node_names(history: &History) -> Vec<String> {
    let nodes = history.calls().iter().filter_map(|call| call.node.as_ref());
    let nodes: std::collections::BTreeSet<&NodeId> = nodes.collect();
    nodes.into_iter().map(ToString::to_string).collect()
}
