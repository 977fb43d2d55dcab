//! Prints everything that the program prints: results on standard output, remarks on standard
//! error.
//!
//! If a stream cannot be written to, the program continues, and its exit code still tells the
//! result. Remarks are then lost. [`lost`] tells whether results were lost, unless the reader has
//! closed the stream.

use std::fmt::Arguments;
use std::io::{self, IsTerminal as _, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Mutex;

use anstream::{AutoStream, ColorChoice, adapter::strip_str};
use nix::errno::Errno;
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use terminal_size::Width;
use textwrap::core::display_width;
use textwrap::{Options, WordSplitter};

use super::{lock, secrets};

/// Prints a line of results to standard output.
macro_rules! say {
    () => { $crate::program::terminal::results(format_args!("\n")) };
    ($($text:tt)+) => { $crate::program::terminal::results(format_args!("{}\n", format_args!($($text)+))) };
}

/// Prints a remark to standard error, as a line.
macro_rules! note {
    ($($text:tt)+) => { $crate::program::terminal::remark(format_args!($($text)+)) };
}

/// Narrower terminals wrap by themselves.
const WIDTH_MIN: usize = 40;
/// Texts for programs begin with these characters.
const DATA: [char; 2] = ['{', '['];
/// What stands before a command or a path on a line of its own.
const OWN_INDENT: &str = "    ";
/// Commands that are printed to be copied begin with these words.
const PROGRAMS: [&str; 3] = ["tribunal", "cargo", "$"];

/// Why results could not be printed. After an error, no more are printed.
static RESULTS: Mutex<Option<Errno>> = Mutex::new(None);
/// Locked while a thread prints a remark.
static REMARKS: Mutex<()> = Mutex::new(());

pub(crate) fn results(text: Arguments<'_>) {
    unmasked_results(format_args!("{}", secrets::mask(&text.to_string())));
}

/// Prints results that another program parses, and whose secrets were removed field by field.
pub(crate) fn unmasked_results(text: Arguments<'_>) {
    let choice = AutoStream::choice(&io::stdout());
    let text = fit_width(apply_colour(text, choice), &io::stdout());
    let mut lost = lock(&RESULTS);
    if lost.is_none() {
        *lost = write(io::stdout().as_fd(), text.as_bytes()).err();
    }
}

/// Prints a remark; errors are ignored.
pub(crate) fn remark(text: Arguments<'_>) {
    let text = secrets::mask(&text.to_string());
    let choice = AutoStream::choice(&io::stderr());
    let text = fit_width(
        apply_colour(format_args!("{text}\n"), choice),
        &io::stderr(),
    );
    let _apart = lock(&REMARKS);
    let _unread = write(io::stderr().as_fd(), text.as_bytes());
}

/// Why results could not be printed, unless the reader of a pipe has gone.
pub(crate) fn lost() -> Option<io::Error> {
    let lost = *lock(&RESULTS);
    let wanted = lost.filter(|why| *why != Errno::EPIPE);
    wanted.map(io::Error::from)
}

pub(crate) fn remarks_are_seen() -> bool {
    io::stderr().is_terminal()
}

/// Standard output for data: neither coloured nor wrapped, and with errors for the writer.
#[derive(Debug)]
pub(crate) struct RawStdout;

impl Write for RawStdout {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        write(io::stdout().as_fd(), bytes)?;
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The width of standard output, if it is a terminal.
pub(crate) fn columns() -> Option<usize> {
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

fn fit_width(text: String, to: &impl AsFd) -> String {
    match terminal_size::terminal_size_of(to) {
        Some((Width(width), _)) => wrap_lines(text, width.into()),
        None => text,
    }
}

/// Writes all bytes, also to a full pipe that another process has made non-blocking.
fn write(to: BorrowedFd<'_>, mut bytes: &[u8]) -> Result<(), Errno> {
    while !bytes.is_empty() {
        match nix::unistd::write(to, bytes) {
            Ok(count) => bytes = bytes.get(count..).unwrap_or_default(),
            Err(Errno::EINTR) => {}
            Err(Errno::EAGAIN) => {
                let mut room = [PollFd::new(to, PollFlags::POLLOUT)];
                // An interrupted wait is begun again.
                let _ready = poll(&mut room, PollTimeout::NONE);
            }
            // The stream was closed by the process that started the program.
            Err(Errno::EBADF) => return Ok(()),
            Err(why) => return Err(why),
        }
    }
    Ok(())
}

/// Wraps wide lines, which continue below the beginning of their last column.
fn wrap_lines(text: String, width: usize) -> String {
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
    if last.starts_with(DATA) {
        return line.to_owned();
    }
    if is_copied(&last) {
        // On a line of its own, more fits.
        let fits = display_width(&last) + OWN_INDENT.len() <= width;
        let label = line.strip_suffix(&last).filter(|_| fits);
        return label.map_or(line.to_owned(), |label| {
            format!("{}\n{OWN_INDENT}{last}", label.trim_end())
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
fn is_copied(text: &str) -> bool {
    let mut words = text.split_whitespace();
    let first = words.next().unwrap_or_default();
    let program = first.rsplit('/').next().unwrap_or_default();
    words.next().is_none() || PROGRAMS.contains(&program) || first.starts_with("TRIBUNAL_")
}

/// The beginning of a column, in characters and in cells of the terminal.
#[derive(Clone, Copy, Default)]
struct Column {
    characters: usize,
    width: usize,
}

/// The last column, after two blanks or the mark of a list, that begins by cell `max`.
fn last_column(line: &str, max: usize) -> Column {
    let (mut last, mut here) = (Column::default(), Column::default());
    let (mut blanks, mut begun) = (0, false);
    for c in line.chars() {
        if c != ' ' && (blanks > 1 || !begun) && here.width <= max {
            last = here;
        }
        begun |= c != ' ' && !matches!(c, '·' | '-' | '✓' | '✗');
        blanks = if c == ' ' { blanks + 1 } else { 0 };
        here.characters += 1;
        here.width += display_width(c.encode_utf8(&mut [0; 4]));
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
        let writing = std::thread::spawn(move || write(writer.as_fd(), &sent));
        let mut read = Vec::new();
        reader.read_to_end(&mut read).unwrap();
        assert_eq!(writing.join().unwrap(), Ok(()));
        assert!(read == text);
    }

    #[test]
    fn a_closed_stream_is_no_error_and_a_full_disk_is_one() {
        let for_reading = File::open("/dev/null").unwrap();
        assert_eq!(write(for_reading.as_fd(), b"x"), Ok(()));
        if let Ok(full) = File::options().write(true).open("/dev/full") {
            assert_eq!(write(full.as_fd(), b"x"), Err(Errno::ENOSPC));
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
    fn what_fits_and_what_is_copied_stays_as_it_is() {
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
    fn what_is_copied_has_a_line_of_its_own_if_it_fits_there() {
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
