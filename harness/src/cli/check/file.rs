//! Checks a history file that Tribunal or another tool wrote.

use std::path::{Path, PathBuf};

use tribunal_results::RunRecord;
use tribunal_results::history::long::LongHistory;
use tribunal_results::import::{self, ImportedHistory, ImportedObjectKind};

use super::{
    CheckArgs, CheckMethod, judge_history, locks, long, most_severe_code, programs, read_messages,
    record_display_name,
};
use crate::cli::history_input::{self, CheckProgress};
use crate::cli::maelstrom::store::MaelstromStore;
use crate::cli::{CliError, CliResult};

/// The value of `--object` with which operations are not translated.
pub(super) const CUSTOM_OBJECT: &str = "custom";

/// Checks the history in `file`, and returns the exit code. `record` is the path that the user
/// gave: the file, or its directory.
pub(super) fn check_file(args: &CheckArgs, record: &Path, file: PathBuf) -> CliResult {
    let progress = CheckProgress::start("reading");
    let store = MaelstromStore::detect(&file);
    let better = store
        .as_ref()
        .and_then(|store| store.more_complete_history(record));
    let file = better.unwrap_or(file);
    let object = store.as_ref().and_then(MaelstromStore::object_kind);
    let (mut imported, long) =
        read_history(args, &file, object, &progress).map_err(CliError::usage)?;
    imported.name_places();
    let lock_history = imported.lock_history();
    for note in &imported.notes {
        note!("{}: {note}", record_display_name(record));
    }
    if args.programs.is_given() {
        progress.set_phase("checking with your program");
        return check_with_programs(args, record, &imported);
    }
    let mut method = CheckMethod::from_args(args, imported.timed)?;
    let store = store.filter(|_| long.is_none());
    if let Some(checks) = store.and_then(|store| store.select_checks(&file, &imported)) {
        if method.is_default() {
            if let Some(error) = checks.level_error {
                return Err(usage!("{}: {error}", record_display_name(record)));
            }
            note!("{}: {}", record_display_name(record), checks.note);
            imported.assume = checks.assume;
            method = CheckMethod::Models(checks.checkers);
        } else {
            // Use the recorded run's settle time (how long replicas may take to converge),
            // whichever checkers the user chose.
            imported.assume.settle_ms = checks.assume.settle_ms;
            imported.assume.monotone = checks.assume.monotone;
        }
    }
    let has_skipped = imported.partial && !args.ignore_unknown;
    let mut assume = method.merged_assumptions(imported.assume, args)?;
    if imported.implied.is_some() && assume.initial.is_some() {
        // The importer has already applied the initial value that the format implies, so `--assume`
        // cannot change it.
        if assume.initial != imported.implied {
            return Err(usage!(
                "{}: this format fixes every initial value at 0; remove --assume initial",
                record_display_name(record)
            ));
        }
        assume.initial = None;
    }
    let run_record = RunRecord {
        assume,
        history: imported.history,
        messages: read_messages(args, None)?,
        ..RunRecord::default()
    };
    let name = record_display_name(record);
    let states_ownership = args.assume.iter().any(|it| it.starts_with("owned="));
    let checks = locks::split_check(method, run_record, (lock_history, states_ownership), &name);
    let codes = checks.iter().map(|(method, part)| match &long {
        Some(long) => long::check_long_history(args, record, long, &part.assume, &progress),
        None => judge_history(args, record, method, part, has_skipped, &progress),
    });
    let codes: Result<Vec<u8>, CliError> = codes.collect();
    if args.records.len() == 1 {
        // The process is about to exit, and freeing millions of calls would only take time.
        std::mem::forget((checks, long));
    }
    Ok(most_severe_code(&codes?))
}

fn check_with_programs(args: &CheckArgs, record: &Path, imported: &ImportedHistory) -> CliResult {
    let has_skipped = imported.partial && !args.ignore_unknown;
    if has_skipped {
        note!("with --object {CUSTOM_OBJECT}, your program sees every operation as it is");
    }
    if !imported.timed {
        return Err(usage!(
            "{}: this format has no real-time order, which your own model and rules need",
            record_display_name(record)
        ));
    }
    programs::check_with_programs(args, record, &imported.history, None, has_skipped)
}

/// Reads the history file. A long history whose keys can be checked independently is returned as a
/// `LongHistory`, which needs less memory.
fn read_history(
    args: &CheckArgs,
    file: &Path,
    object: Option<ImportedObjectKind>,
    progress: &CheckProgress,
) -> anyhow::Result<(ImportedHistory, Option<LongHistory>)> {
    let format = args.format.as_deref().and_then(import::find);
    if args.object.as_deref() == Some(CUSTOM_OBJECT) {
        return Ok((
            history_input::import_custom_history(file, format, progress)?,
            None,
        ));
    }
    let object = args
        .object
        .as_deref()
        .and_then(ImportedObjectKind::find)
        .or(object);
    // Linearizability is local (Herlihy & Wing), so each key can be checked on its own.
    let is_local =
        args.models.iter().all(|model| model == "linearizable") && !args.programs.is_given();
    if is_local && args.isolation.is_none() && !args.strongest && args.messages.is_none() {
        history_input::import_long_history(file, format, object, progress)
    } else {
        history_input::import_history(file, format, object, progress)
            .map(|imported| (imported, None))
    }
}
