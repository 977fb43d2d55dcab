//! The log of a run: `tribunal.log` in its directory.

use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::path::Path;
use std::sync::Mutex;

use tracing::Level;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::{self, MakeWriter};
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;

use crate::program::{lock, secrets};

static FILE: Mutex<Option<File>> = Mutex::new(None);

/// Starts logging to the file of the current run. `TRIBUNAL_LOG` sets the level (default `info`), or
/// that of each module: `warn,tribunal::run=debug`.
pub fn start() {
    let filter = std::env::var("TRIBUNAL_LOG")
        .ok()
        .and_then(|levels| levels.parse().ok())
        .unwrap_or_else(|| Targets::new().with_default(Level::INFO));
    let to_file = fmt::layer().with_writer(FileLogger).with_ansi(false);
    // Tests may start logging more than once.
    let _ignored = tracing_subscriber::registry()
        .with(filter)
        .with(to_file)
        .try_init();
}

pub fn to_file(path: &Path) {
    match OpenOptions::new().create(true).append(true).open(path) {
        Ok(file) => set_file(Some(file)),
        Err(e) => tracing::warn!("cannot log to {}: {e}", path.display()),
    }
}

pub fn to_nowhere() {
    set_file(None);
}

fn set_file(file: Option<File>) {
    *lock(&FILE) = file;
}

#[derive(Clone, Copy)]
struct FileLogger;

impl<'a> MakeWriter<'a> for FileLogger {
    type Writer = Self;

    fn make_writer(&'a self) -> Self {
        Self
    }
}

impl Write for FileLogger {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match lock(&FILE).as_mut() {
            Some(file) => {
                // The subscriber writes each event in one call, so no secret is split between calls.
                let text = secrets::mask_secrets(&String::from_utf8_lossy(bytes));
                file.write_all(text.as_bytes()).map(|()| bytes.len())
            }
            None => Ok(bytes.len()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
