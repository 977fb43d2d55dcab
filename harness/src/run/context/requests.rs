//! The request log of a run. It stays in memory until the verdict shows whether anyone needs it.
//!
//! For `command` and `compose`, the fabric keeps the newest requests with hashes of their values.
//! `requests.jsonl` has no hashes, and only the values that the history also has. No checker reads
//! it.

use std::fs::File;
use std::io::BufWriter;

use tribunal_results::history::request::{ObservedRequest, RequestLog};
use tribunal_results::run::RunDir;
use tribunal_results::{ResultClass, RunVerdict};
use tribunal_targets::target::shape::Hosting;

use super::directory::DiskReserve;
use crate::program::secrets;
use crate::record;
use crate::suite::plan::Plan;

/// The newest requests of a run, and the number of older ones that were dropped.
pub(in crate::run) type ObservedRequests = (Vec<ObservedRequest>, u64);

/// Whether the plan's nodes are the user's own programs, whose requests the user can find in
/// their source.
pub(in crate::run) fn should_log(plan: &Plan) -> bool {
    matches!(plan.hosting(), Hosting::Commands | Hosting::Compose)
}

/// Writes `requests.jsonl`, unless the run passed without an anomaly. A failure is only logged,
/// since no verdict depends on the file.
pub(in crate::run) fn store_log(dir: &RunDir, verdict: &RunVerdict, observed: ObservedRequests) {
    if verdict.class == ResultClass::Pass && verdict.headline().is_none() {
        // The file exists only if another process has recorded the run.
        let _ignored = std::fs::remove_file(dir.requests());
    } else {
        write_log(dir, observed);
    }
}

pub(in crate::run) fn write_log(dir: &RunDir, (requests, dropped): ObservedRequests) {
    if requests.is_empty() {
        return;
    }
    // The log must not take the space that the reports need.
    let _reserve = DiskReserve::new(dir);
    let written = record::history(&dir.history()).and_then(|journal| {
        let log = RequestLog::new(requests, dropped, &journal.history, secrets::mask_secrets);
        log.write(BufWriter::new(File::create(dir.requests())?))?;
        Ok(())
    });
    if let Err(e) = written {
        tracing::warn!("cannot write the request log: {e:#}");
        let _ignored = std::fs::remove_file(dir.requests());
    }
}
