#!/usr/bin/env python3
"""Runs a command as a person does: on a terminal whose input stays open. No key is ever pressed.

usage: terminal.py COMMAND...
"""
import contextlib
import fcntl
import os
import pty
import select
import signal
import struct
import sys
import termios

# A command that prints nothing for this many seconds hangs. No test of the basic tier takes that long.
SILENCE_MAX = 600


def copy_output(terminal: int) -> bool:
    """Returns whether the terminal was closed in time."""
    while select.select([terminal], [], [], SILENCE_MAX)[0]:
        try:
            output = os.read(terminal, 1 << 16)
        except OSError:  # Linux reports a closed terminal as EIO.
            return True
        if not output:
            return True
        sys.stdout.buffer.write(output.replace(b"\r\n", b"\n"))
        sys.stdout.buffer.flush()
    return False


def main(command: list[str]) -> int:
    child, terminal = pty.fork()
    if child == 0:
        fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack("4H", 24, 80, 0, 0))
        # Python ignores these signals, which the command would inherit.
        for number in (signal.SIGPIPE, signal.SIGXFSZ):
            signal.signal(number, signal.SIG_DFL)
        # Colours and progress bars would make the log unreadable.
        os.execvpe(command[0], command, {**os.environ, "TERM": "dumb"})
    if not copy_output(terminal):
        print(f"no output for {SILENCE_MAX} s: the command hangs, or waits for input", file=sys.stderr)
        with contextlib.suppress(ProcessLookupError):
            os.killpg(child, signal.SIGKILL)
        return 1
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]) if sys.argv[1:] else __doc__)
