//! Reads the console of a machine and its emulator's messages, and detects a hang.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsRawFd as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use nix::time::{clock_getcpuclockid, clock_gettime};
use nix::unistd::Pid;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The machine counts as hung if the emulator uses this much CPU time without any console output. A
/// healthy guest prints something in every second of guest time. Measuring CPU time instead of real
/// time keeps a busy host from causing a false alarm.
const SILENT_MAX: Duration = Duration::from_secs(120);
/// How many of the console's last lines an error message quotes.
const TAIL_LINES: usize = 12;
/// The first line of a kernel panic. The reason follows, and then details.
const PANIC: &str = "Kernel panic";

#[derive(Debug)]
pub(super) struct Console {
    file: File,
    /// A file that receives a copy of the console's output, for the user to read.
    copy: File,
    /// The beginning of an incomplete line.
    partial_line: Vec<u8>,
}

impl Console {
    /// Creates an empty console, which is copied to a file.
    pub(super) fn new(copy: &Path) -> anyhow::Result<Self> {
        let created = File::create(copy);
        Ok(Self {
            file: create_memory_file()?,
            copy: created.with_context(|| format!("cannot write {}", copy.display()))?,
            partial_line: Vec::new(),
        })
    }

    /// The file to which the emulator writes the console.
    pub(super) fn path(&self) -> PathBuf {
        proc_path(&self.file)
    }

    /// A handle to the console file, to be used as the emulator's standard error.
    pub(super) fn stderr_handle(&self) -> io::Result<Stdio> {
        let file = OpenOptions::new().append(true).open(self.path())?;
        Ok(file.into())
    }

    /// Passes new lines to `on_line`. Returns whether there was new output.
    pub(super) fn read_new_lines(
        &mut self,
        on_line: &mut impl FnMut(&str),
    ) -> anyhow::Result<bool> {
        let known = self.partial_line.len();
        let read = self.file.read_to_end(&mut self.partial_line)?;
        let copied = self.copy.write_all(&self.partial_line[known..]);
        copied.context("cannot write the console log")?;
        while let Some(end) = self.partial_line.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = self.partial_line.drain(..=end).collect();
            on_line(String::from_utf8_lossy(&line).trim_end());
        }
        Ok(read > 0)
    }

    /// Passes every line to `on_line`. Returns only if the machine hangs, or the console cannot be
    /// read.
    pub(super) async fn follow_until_hang(
        &mut self,
        emulator: Option<u32>,
        mut on_line: impl FnMut(&str),
    ) -> anyhow::Error {
        let mut last_output = processor_time(emulator);
        loop {
            match self.read_new_lines(&mut on_line) {
                Ok(true) => last_output = processor_time(emulator),
                Ok(false) if processor_time(emulator).saturating_sub(last_output) > SILENT_MAX => {
                    return self.error_with_tail("the machine hangs");
                }
                Ok(false) => {}
                Err(error) => return error,
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Builds an error from a message and the console's last lines.
    pub(super) fn error_with_tail(&self, message: &str) -> anyhow::Error {
        let mut text = Vec::new();
        let read = File::open(self.path()).and_then(|mut file| file.read_to_end(&mut text));
        match (read, relevant_lines(&String::from_utf8_lossy(&text))) {
            (Err(error), _) => anyhow!("{message}, and its console cannot be read: {error}"),
            (_, lines) if lines.is_empty() => anyhow!("{message}; its console is empty"),
            (_, lines) => anyhow!("{message}; its last lines:\n{lines}"),
        }
    }
}

/// The last lines of a text, or those that explain a kernel panic.
fn relevant_lines(text: &str) -> String {
    let lines = text.lines().map(str::trim_end);
    let lines: Vec<&str> = lines.filter(|line| !line.is_empty()).collect();
    let last = lines.len().saturating_sub(TAIL_LINES);
    let panic = lines.iter().position(|line| line.contains(PANIC));
    let first = panic.map_or(last, |index| index.min(last));
    let lines = &lines[first..];
    lines[..lines.len().min(TAIL_LINES)].join("\n")
}

fn processor_time(process: Option<u32>) -> Duration {
    let pid = process.and_then(|pid| i32::try_from(pid).ok());
    let clock = pid.map(|pid| clock_getcpuclockid(Pid::from_raw(pid)));
    let time = clock.and_then(|clock| clock_gettime(clock.ok()?).ok());
    time.map(Duration::from).unwrap_or_default()
}

/// Creates an in-memory file for the console. With a file on disk, a full disk would block the
/// machine.
pub(super) fn create_memory_file() -> io::Result<File> {
    use nix::sys::memfd::{MFdFlags, memfd_create};
    Ok(memfd_create(c"machine", MFdFlags::MFD_CLOEXEC)?.into())
}

/// The path by which other processes of this user can open the file.
pub(super) fn proc_path(file: &File) -> PathBuf {
    let (process, descriptor) = (std::process::id(), file.as_raw_fd());
    PathBuf::from(format!("/proc/{process}/fd/{descriptor}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_shows_the_last_lines_or_the_kernel_panic() {
        let lines = |from: usize, to: usize| {
            let lines: Vec<String> = (from..to).map(|n| n.to_string()).collect();
            lines.join("\n")
        };
        assert_eq!(relevant_lines(&lines(0, 30)), lines(18, 30));
        let panic = format!(
            "{}\nKernel panic - no memory\n{}",
            lines(0, 9),
            lines(0, 50)
        );
        assert_eq!(
            relevant_lines(&panic),
            format!("Kernel panic - no memory\n{}", lines(0, 11))
        );
    }

    #[test]
    fn processor_time_includes_all_threads() {
        let before = processor_time(Some(std::process::id()));
        // Much more than the thread needs for waiting.
        let busy =
            std::thread::spawn(|| (0..50_000_000_u64).map(std::hint::black_box).sum::<u64>());
        busy.join().unwrap();
        let spent = processor_time(Some(std::process::id())).saturating_sub(before);
        assert!(spent > Duration::from_millis(10), "{spent:?}");
    }

    #[test]
    fn lines_are_passed_on_when_they_are_complete_and_copied_at_once() {
        let folder = tempfile::tempdir().unwrap();
        let copy = folder.path().join("console.log");
        let mut console = Console::new(&copy).unwrap();
        let mut machine = OpenOptions::new()
            .append(true)
            .open(console.path())
            .unwrap();
        let mut lines = Vec::new();
        for (text, complete) in [("a\r\nb", 1), ("", 1), ("c\n\nd", 3)] {
            machine.write_all(text.as_bytes()).unwrap();
            let more = console
                .read_new_lines(&mut |line| lines.push(line.to_owned()))
                .unwrap();
            assert_eq!((more, lines.len()), (!text.is_empty(), complete));
        }
        assert_eq!(lines, ["a", "bc", ""]);
        assert_eq!(std::fs::read_to_string(copy).unwrap(), "a\r\nbc\n\nd");
        let error = console.error_with_tail("it ended").to_string();
        assert_eq!(error, "it ended; its last lines:\na\nbc\nd");
    }
}
