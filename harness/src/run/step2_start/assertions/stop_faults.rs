//! Serves the requests that test commands make with `$ANTITHESIS_STOP_FAULTS SECONDS`.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tribunal_nemesis::schedule::StepTriggers;
use tribunal_targets::target::assertion_files;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const REQUEST_BYTES_MAX: u64 = 64;
/// The longest time for which a request can suspend faults. It is longer than any run, but small
/// enough that adding it to an `Instant` cannot overflow.
const QUIET_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// Polls these directories for requests to suspend faults, until the future is dropped.
/// Acknowledges each request by removing its file once no fault is active.
pub(crate) async fn serve_stop_requests(directories: Vec<PathBuf>, triggers: Arc<StepTriggers>) {
    let listen = |directory: &PathBuf| {
        let folder = assertion_files::accept_stop_requests(directory);
        folder
            .inspect_err(|error| tracing::warn!("cannot serve ANTITHESIS_STOP_FAULTS: {error}"))
            .ok()
    };
    let folders: Vec<PathBuf> = directories.iter().filter_map(listen).collect();
    loop {
        let entries = folders
            .iter()
            .filter_map(|folder| fs::read_dir(folder).ok());
        let requests: Vec<PathBuf> = entries
            .flatten()
            .flatten()
            .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_file()))
            .map(|entry| entry.path())
            .filter(|path| {
                path.extension()
                    .is_some_and(|extension| extension == "request")
            })
            .collect();
        for request in &requests {
            match read_request(request) {
                Ok(duration) => triggers.suspend_faults(duration).await,
                Err(error) => tracing::warn!("invalid request to stop faults: {error}"),
            }
            if let Err(error) = fs::remove_file(request) {
                tracing::warn!("cannot remove {}: {error}", request.display());
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn read_request(path: &Path) -> io::Result<Duration> {
    let mut text = String::new();
    File::open(path)?
        .take(REQUEST_BYTES_MAX)
        .read_to_string(&mut text)?;
    let seconds: f64 = text.trim().parse().map_err(io::Error::other)?;
    let duration = Duration::try_from_secs_f64(seconds).map_err(io::Error::other)?;
    Ok(duration.min(QUIET_MAX))
}
