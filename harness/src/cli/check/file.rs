//! Checks a history file: one of ours, or one that another tool saved.

use std::path::{Path, PathBuf};

use tribunal_results::RunRecord;
use tribunal_results::history::long::LongHistory;
use tribunal_results::import::{self, ImportedHistory, ImportedObjectKind};

use super::{CheckArgs, CheckMethod, judge_history, long, messages, name_of};
use crate::cli::maelstrom::store::MaelstromStore;
use crate::cli::outside::{self, CheckProgress};
use crate::cli::{CliError, CliResult};

/// `record` is what the user named: the file, or its directory.
pub(super) fn check_file(args: &CheckArgs, record: &Path, file: PathBuf) -> CliResult {
    let progress = CheckProgress::of("reading");
    let store = MaelstromStore::around(&file);
    let better = store
        .as_ref()
        .and_then(|store| store.better_history(record));
    let file = better.unwrap_or(file);
    let object = store.as_ref().and_then(MaelstromStore::object);
    let (mut imported, long) = read(args, &file, object, &progress).map_err(CliError::usage)?;
    imported.name_places();
    for note in &imported.notes {
        note!("{}: {note}", name_of(record));
    }
    let mut method = CheckMethod::of(args, imported.timed)?;
    let store = store.filter(|_| long.is_none());
    if let Some(checks) = store.and_then(|store| store.checks(&file, &imported)) {
        if method.are_usual() {
            if let Some(other) = checks.unchecked_level {
                return Err(usage!(
                    "{}: the run names the levels {} and {other}, and neither implies the other; \
                     check each with --isolation",
                    name_of(record),
                    checks.assume.isolation.unwrap_or_default()
                ));
            }
            note!("{}: {}", name_of(record), checks.note);
            imported.assume = checks.assume;
            method = CheckMethod::Models(checks.checkers);
        } else {
            // Whichever checkers the user chose, the replicas settled as Maelstrom lets them.
            imported.assume.settle_ms = checks.assume.settle_ms;
            imported.assume.monotone = checks.assume.monotone;
        }
    }
    let doubt = imported.partial && !args.ignore_unknown;
    let mut assume = method.assume(imported.assume, args)?;
    if imported.implied.is_some() && assume.initial.is_some() {
        if assume.initial != imported.implied {
            return Err(usage!(
                "{}: in this format every key holds 0 at first; leave out --assume initial",
                name_of(record)
            ));
        }
        assume.initial = None;
    }
    let judged = RunRecord {
        assume,
        history: imported.history,
        messages: messages(args, None)?,
        ..RunRecord::default()
    };
    let done = match &long {
        Some(long) => long::judge(args, record, long, &judged.assume, &progress),
        None => judge_history(args, record, &method, &judged, doubt, &progress),
    };
    if args.records.len() == 1 {
        // The process ends next: freeing a million calls one by one would only take time.
        std::mem::forget((judged, long));
    }
    done
}

/// Reads the file, in compact form if it is long and each of its keys can be judged alone.
fn read(
    args: &CheckArgs,
    file: &Path,
    object: Option<ImportedObjectKind>,
    progress: &CheckProgress,
) -> anyhow::Result<(ImportedHistory, Option<LongHistory>)> {
    let format = args.format.as_deref().and_then(import::find);
    let object = args
        .object
        .as_deref()
        .and_then(ImportedObjectKind::find)
        .or(object);
    let is_local = args.models.iter().all(|model| model == "linearizable");
    if is_local && args.isolation.is_none() && !args.strongest && args.messages.is_none() {
        outside::read_long(file, format, object, progress)
    } else {
        outside::read(file, format, object, progress).map(|whole| (whole, None))
    }
}
