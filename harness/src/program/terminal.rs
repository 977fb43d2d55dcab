//! All output of the program: results go to standard output, and diagnostics to standard error.
//!
//! A write error does not stop the program, so its exit code still reports the result. Lost
//! diagnostics are ignored, and [`stdout_error`] reports lost results.

use std::fmt::Arguments;
use std::io::{self, IsTerminal as _, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use anstream::{AutoStream, ColorChoice, adapter::strip_str};
use indicatif::ProgressBar;
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use terminal_size::Width;
use textwrap::core::display_width;
use textwrap::{Options, WordSplitter};
use tribunal_results::text::clip;

use super::escape::{escape_line_starts, escape_text};
use super::{lock, secrets};

/// Prints a line of results to standard output.
macro_rules! say {
    () => { $crate::program::terminal::print_results(format_args!("\n")) };
    ($($text:tt)+) => { $crate::program::terminal::print_results(format_args!("{}\n", format_args!($($text)+))) };
}

/// Prints a diagnostic line to standard error.
macro_rules! note {
    ($($text:tt)+) => { $crate::program::terminal::print_diagnostic(format_args!($($text)+)) };
}

/// The minimum terminal width, in columns, at which long lines are wrapped.
const WIDTH_MIN: usize = 40;
/// Text that starts with one of these is JSON, which must not be wrapped.
const JSON_STARTS: [char; 2] = ['{', '['];
/// The indent of a command or path that is moved to its own line.
const COPY_INDENT: &str = "    ";
/// The first words of commands that users copy.
const COMMAND_STARTS: [&str; 3] = ["tribunal", "cargo", "$"];

/// The first error on standard output. No results are printed after it.
static STDOUT_ERROR: Mutex<Option<Errno>> = Mutex::new(None);
/// Keeps the diagnostics of different threads from interleaving.
static STDERR_LOCK: Mutex<()> = Mutex::new(());

/// The live line below all other output, if there is one.
static STATUS_LINE: Mutex<Option<ProgressBar>> = Mutex::new(None);

/// Whether standard output is reserved for data, so that results in words go to standard error.
static IS_STDOUT_RESERVED: AtomicBool = AtomicBool::new(false);

pub(crate) fn reserve_stdout() {
    IS_STDOUT_RESERVED.store(true, Ordering::Relaxed);
}

/// Shows, changes or removes the live lines. Standard error must be a terminal.
pub(crate) fn set_status_lines(lines: &[String]) {
    let mut status = lock(&STATUS_LINE);
    if lines.is_empty() {
        return status.take().iter().for_each(ProgressBar::finish_and_clear);
    }
    let width =
        terminal_size::terminal_size_of(io::stderr()).map_or(80, |(Width(it), _)| it.into());
    // The spinner takes two columns, and an ellipsis one.
    let lines = lines
        .iter()
        .map(|it| clip(&mask_and_escape(it), WIDTH_MIN.max(width) - 4).into_owned());
    status
        .get_or_insert_with(ProgressBar::new_spinner)
        .set_message(Vec::from_iter(lines).join("\n  "));
}

fn write_above_status_line(file: BorrowedFd<'_>, text: &str) -> Result<(), Errno> {
    let (line, write) = (lock(&STATUS_LINE).clone(), || {
        write_all_blocking(file, text.as_bytes())
    });
    line.map_or_else(write, |line| line.suspend(write))
}

pub(crate) fn print_results(text: Arguments<'_>) {
    print_unmasked(format_args!("{}", secrets::mask_secrets(&text.to_string())));
}

/// Prints a JSON document, which stays valid whatever the secrets are.
pub(crate) fn print_json(json: &str) {
    print_unmasked(format_args!("{}\n", secrets::mask_json_text(json)));
}

/// Prints results without masking, for output that another program parses. The caller must have
/// removed the secrets.
pub(crate) fn print_unmasked(text: Arguments<'_>) {
    let choice = AutoStream::choice(&io::stdout());
    write_results(&render_text(&text.to_string(), choice, &io::stdout()));
}

fn write_results(text: &str) {
    if IS_STDOUT_RESERVED.load(Ordering::Relaxed) {
        return write_diagnostic(text);
    }
    let mut error = lock(&STDOUT_ERROR);
    if error.is_none() {
        *error = write_above_status_line(io::stdout().as_fd(), text).err();
    }
}

/// Prints a diagnostic, and ignores errors.
pub(crate) fn print_diagnostic(text: Arguments<'_>) {
    let text = secrets::mask_secrets(&text.to_string());
    let choice = AutoStream::choice(&io::stderr());
    write_diagnostic(&render_text(&(text + "\n"), choice, &io::stderr()));
}

fn write_diagnostic(text: &str) {
    let _guard = lock(&STDERR_LOCK);
    let _ignored = write_above_status_line(io::stderr().as_fd(), text);
}

/// Prints a one-line workflow command of Tribunal itself, which `say!` would escape.
pub(crate) fn print_workflow_command(line: &str) {
    write_results(&(mask_and_escape(line) + "\n"));
}

/// Like [`print_workflow_command`], to standard error.
pub(crate) fn note_workflow_command(line: &str) {
    write_diagnostic(&(mask_and_escape(line) + "\n"));
}

/// Prepares a line that is not wrapped, such as that of a progress bar.
pub(crate) fn mask_and_escape(line: &str) -> String {
    escape_text(&secrets::mask_secrets(line)).replace('\n', r"\n")
}

fn render_text(text: &str, choice: ColorChoice, stream: &impl AsFd) -> String {
    let text = apply_colour(format_args!("{}", escape_text(text)), choice);
    escape_line_starts(&wrap_to_terminal(text, stream))
}

/// The error that kept results from being printed, unless it was a broken pipe.
pub(crate) fn stdout_error() -> Option<io::Error> {
    let stored = *lock(&STDOUT_ERROR);
    let error = stored.filter(|errno| *errno != Errno::EPIPE);
    error.map(io::Error::from)
}

pub(crate) fn is_stderr_terminal() -> bool {
    io::stderr().is_terminal()
}

/// Standard output for data: neither coloured nor wrapped, and write errors are returned.
#[derive(Debug)]
pub(crate) struct RawStdout;

impl Write for RawStdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        write_all_blocking(io::stdout().as_fd(), bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The width of standard output, if it is a terminal.
pub(crate) fn stdout_columns() -> Option<usize> {
    let size = terminal_size::terminal_size_of(io::stdout());
    size.map(|(Width(width), _)| width.into())
}

fn apply_colour(text: Arguments<'_>, choice: ColorChoice) -> String {
    let text = text.to_string();
    match choice {
        ColorChoice::Never => strip_str(&text).to_string(),
        _ => text,
    }
}

fn wrap_to_terminal(text: String, stream: &impl AsFd) -> String {
    match terminal_size::terminal_size_of(stream) {
        Some((Width(width), _)) => wrap_lines(text, width.into()),
        None => text,
    }
}

/// Writes all bytes, also to a full pipe that another process has made non-blocking.
fn write_all_blocking(stream: BorrowedFd<'_>, mut bytes: &[u8]) -> Result<(), Errno> {
    while !bytes.is_empty() {
        match nix::unistd::write(stream, bytes) {
            Ok(count) => bytes = bytes.get(count..).unwrap_or_default(),
            Err(Errno::EINTR) => {}
            Err(Errno::EAGAIN) => {
                let mut descriptors = [PollFd::new(stream, PollFlags::POLLOUT)];
                // If the wait is interrupted, the loop retries.
                let _ready = poll(&mut descriptors, PollTimeout::NONE);
            }
            // The stream was closed by the process that started the program.
            Err(Errno::EBADF) => return Ok(()),
            Err(errno) => return Err(errno),
        }
    }
    Ok(())
}

/// Wraps long lines. Continuation lines are aligned with the start of the last column.
pub(crate) fn wrap_lines(text: String, width: usize) -> String {
    let fits = |line: &str| display_width(line) <= width;
    if width < WIDTH_MIN || text.lines().all(fits) {
        return text;
    }
    let mut lines = text.split('\n').map(|line| match fits(line) {
        true => line.to_owned(),
        false => wrap_line(line, width),
    });
    let first = lines.next().unwrap_or_default();
    lines.fold(first, |text, line| text + "\n" + &line)
}

fn wrap_line(line: &str, width: usize) -> String {
    let plain = strip_str(line).to_string();
    let column = last_column(&plain, width / 2);
    let last: String = plain.chars().skip(column.characters).collect();
    if last.starts_with(JSON_STARTS) {
        return line.to_owned();
    }
    if is_command_or_path(&last) {
        // Wrapping a command or path would break copy and paste, so move it to a line of its own if
        // it fits there.
        let fits = display_width(&last) + COPY_INDENT.len() <= width;
        let label = line.strip_suffix(&last).filter(|_| fits);
        return label.map_or(line.to_owned(), |label| {
            format!("{}\n{COPY_INDENT}{last}", label.trim_end())
        });
    }
    let indent = " ".repeat(column.width);
    let options = Options::new(width).subsequent_indent(&indent);
    let options = options
        .break_words(false)
        .word_splitter(WordSplitter::NoHyphenation);
    textwrap::fill(line, options)
}

/// Whether the text is a command or a path, which users copy as a whole.
fn is_command_or_path(text: &str) -> bool {
    let mut words = text.split_whitespace();
    let first = words.next().unwrap_or_default();
    let program = first.rsplit('/').next().unwrap_or_default();
    words.next().is_none() || COMMAND_STARTS.contains(&program) || first.starts_with("TRIBUNAL_")
}

/// The position at which a column starts, in characters and in terminal cells.
#[derive(Clone, Copy, Default)]
struct Column {
    characters: usize,
    width: usize,
}

/// Finds the last text column of a line that starts at or before the terminal cell `max`. A column
/// starts after two spaces or after a list marker.
fn last_column(line: &str, max: usize) -> Column {
    let (mut last, mut current) = (Column::default(), Column::default());
    let (mut blanks, mut has_text) = (0, false);
    for c in line.chars() {
        if c != ' ' && (blanks > 1 || !has_text) && current.width <= max {
            last = current;
        }
        has_text |= c != ' ' && !matches!(c, '·' | '│' | '-' | '✓' | '✗');
        blanks = if c == ' ' { blanks + 1 } else { 0 };
        current.characters += 1;
        current.width += display_width(c.encode_utf8(&mut [0; 4]));
    }
    last
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs::File;
    use std::io::Read as _;
    use std::os::fd::OwnedFd;

    #[test]
    fn a_full_pipe_that_does_not_block_is_awaited() {
        let (mut reader, writer) = io::pipe().unwrap();
        let writer = OwnedFd::from(writer);
        let flags = nix::fcntl::FcntlArg::F_SETFL(nix::fcntl::OFlag::O_NONBLOCK);
        nix::fcntl::fcntl(&writer, flags).unwrap();
        let text = vec![b'x'; 1 << 20];
        let sent = text.clone();
        let writing = std::thread::spawn(move || write_all_blocking(writer.as_fd(), &sent));
        let mut read = Vec::new();
        reader.read_to_end(&mut read).unwrap();
        assert_eq!(writing.join().unwrap(), Ok(()));
        assert!(read == text);
    }

    #[test]
    fn a_closed_stream_is_no_error_and_a_full_disk_is_one() {
        let for_reading = File::open("/dev/null").unwrap();
        assert_eq!(write_all_blocking(for_reading.as_fd(), b"x"), Ok(()));
        if let Ok(full) = File::options().write(true).open("/dev/full") {
            assert_eq!(write_all_blocking(full.as_fd(), b"x"), Err(Errno::ENOSPC));
        }
    }

    #[test]
    fn styles_are_removed_if_the_stream_shows_none() {
        let plain = apply_colour(format_args!("\u{1b}[1mx\u{1b}[0m"), ColorChoice::Never);
        assert_eq!(plain, "x");
    }

    #[track_caller]
    fn check_wrapping(width: usize, text: &str, expected: &str) {
        assert_eq!(wrap_lines(text.to_owned(), width), expected);
    }

    #[test]
    fn lines_continue_below_their_last_column() {
        check_wrapping(
            44,
            "  kill       ends nodes by SIGKILL and starts them again to heal\n",
            "  kill       ends nodes by SIGKILL and\n             starts them again to heal\n",
        );
        check_wrapping(
            44,
            "  · p3 read 4 from register 1, which had been overwritten by 7",
            "  · p3 read 4 from register 1, which had\n    been overwritten by 7",
        );
        check_wrapping(
            44,
            "every checker found the history of this run to be valid",
            "every checker found the history of this run\nto be valid",
        );
    }

    #[test]
    fn short_lines_commands_and_paths_are_not_wrapped() {
        for text in [
            "short\nlines  here\n",
            "  reproduce  tribunal replay results/runs/demo/20260301T093000Z-linearizable --times 10",
            "  reproduce  ./target/debug/tribunal run planted --only some --seed 318101523",
            "  report     results/runs/a-very-long-name/of-a-run/that-cannot-be-broken.html",
        ] {
            check_wrapping(44, text, text);
        }
    }

    #[test]
    fn a_command_moves_to_its_own_line_if_it_fits_there() {
        check_wrapping(
            52,
            "  replay     tribunal replay results/runs/demo/2026 --times 9",
            "  replay\n    tribunal replay results/runs/demo/2026 --times 9",
        );
    }

    #[test]
    fn styles_take_no_room() {
        let text = "\u{1b}[1mVIOLATION\u{1b}[0m n1 and n2 both hold lock a";
        check_wrapping(44, text, text);
    }
}
