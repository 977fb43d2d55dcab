//! Recognizes the words in which libraries describe errors.

use heck::ToSnakeCase as _;
use tribunal_results::text::join;

/// The error codes that mean that a request never reached the system. Such a failure does not show
/// whether a lock is usable.
pub(super) const UNREACHED: [&str; 4] = ["no-connection", "not-sent", "refused", "no-adapter"];

/// These mark the answer of a follower.
#[rustfmt::skip]
const REDIRECTIONS: &[&str] = &[
    "leader", "leadership", "leaderless", "notleader", "noleader", "follower", "redirect", "not primary",
    "not the primary", "not writable primary", "not master", "read only replica",
];
#[rustfmt::skip]
const CONFLICTS: &[&str] = &[
    "conflict", "busy", "ebusy", "deadlock", "could not serialize", "can t serialize", "serialization failure",
    "restart transaction", "could not obtain lock", "database is locked", "table is locked", "sqlite locked",
    "changed since last read", "optimistic lock", "concurrent update", "watch error", "transient transaction",
    "restarting transaction", "redis transaction failed", "bad version error", "nowait is set", "locking protocol",
];
/// The last are how JavaScript, .NET, Ruby and tokio report a time limit that a caller has set. Other words
/// for a cancellation are no excuse: it may have been meant for another call.
#[rustfmt::skip]
const TIMEOUTS: &[&str] = &[
    "timeout", "time out", "timed out", "etimedout", "deadline", "within the time specified",
    "abort error", "task canceled exception", "operation canceled exception", "execution expired", "elapsed",
];
/// Like timeouts, these mark errors that an overloaded machine or an idle connection can cause.
#[rustfmt::skip]
const DISRUPTIONS: &[&str] = &[
    "never returned", "no answer", "unavailable", "connect", "connectivity", "disconnect", "reconnect", "connector",
    "epipe", "refused", "closed", "broken pipe", "hang up",
    "eof", "overload", "too many requests", "try again", "incomplete read",
    "econnrefused", "econnreset", "econnaborted", "enotconn", "gone away", "goaway", "link failure",
    "error occurred while sending", "end of stream", "failed to respond", "network error", "premature close",
    "ended prematurely", "empty reply", "too many clients", "no host available", "session expired", "would block",
    "error sending request", "error communicating", "reading from stream", "writing to stream", "payload is not completed",
    "resource from the pool", "max number of clients", "queue limit", "queue size exceeded", "throttled",
    "max retries per request", "enable offline queue", "slots cache", "cluster attempts", "clusterdown", "cluster down",
    "masterdown", "no master", "unhealthy cluster", "session moved",
];
/// Damaged data, or the misuse of a client. No other word in such an error excuses it. A closed database is
/// not listed, since a server that is stopping may report one.
#[rustfmt::skip]
const DEFECTS: &[&str] = &[
    "corrupt", "replaying wal", "goroutines are asleep", "child deadlocked", "busy buffer", "likely bug",
    "tx closed", "tx is closed", "rows is closed", "cursor is closed", "cursor closed", "mdb bad dbi",
    "connection is already acquired", "received invalid connection", "already been connected", "already in state",
];
/// The words within constants such as `WSAECONNRESET`, which have no separators.
#[rustfmt::skip]
const CONSTANT_PARTS: [(&str, &str); 5] = [
    ("CONN", "connect"), ("TIMEOUT", "timeout"), ("TIMEDOUT", "timeout"), ("TRYAGAIN", "try again"),
    ("EOFError", "eof"),
];
const ENDINGS: &[&str] = &["", "s", "ed", "ing", "ion", "ions"];
/// The exceptions that only a mistake in a program raises.
#[rustfmt::skip]
const MISTAKES: &[&str] = &[
    "AttributeError", "ImportError", "IndexError", "KeyError", "ModuleNotFoundError", "NameError",
    "RecursionError", "TypeError", "UnboundLocalError", "ZeroDivisionError", "ReferenceError",
    "NoMethodError", "ArithmeticException", "ArrayIndexOutOfBoundsException", "ClassCastException",
    "ConcurrentModificationException", "IndexOutOfBoundsException", "NullPointerException",
    "StringIndexOutOfBoundsException", "IndexOutOfRangeException", "InvalidCastException",
    "NullReferenceException", "KeyNotFoundException", "AssertionError", "NotImplementedError", "RangeError",
    "LookupError", "NoSuchMethodError", "NoSuchFieldError", "NoClassDefFoundError", "AbstractMethodError",
];
/// Go, Rust, JavaScript and some drivers describe such mistakes in these words.
#[rustfmt::skip]
const MISTAKE_MESSAGES: &[&str] = &[
    "nil pointer dereference", "index out of range", "slice bounds out of range", "entry in nil map",
    "integer divide by zero", "interface conversion", "index out of bounds", "on a `None` value",
    "Cannot read properties of", " with overflow", "runtime error: ", "on closed channel", "of closed channel",
    "concurrent map ", "on a closed database", "on a closed cursor", "on closed file", "conn busy",
];
/// The Fetch standard reports network errors as a `TypeError`.
const NETWORK_TYPE_ERRORS: &[&str] = &[
    "TypeError: fetch failed",
    "TypeError: terminated",
    "TypeError: error sending request",
];

/// Whether an error names a programming mistake, which no other word in it excuses.
pub fn names_mistake(text: &str) -> bool {
    let has_any = |parts: &[&str]| parts.iter().any(|it| text.contains(it));
    let mut names = text.split(|c: char| !c.is_alphanumeric());
    has_any(MISTAKE_MESSAGES)
        || (names.any(|it| MISTAKES.contains(&it)) && !has_any(NETWORK_TYPE_ERRORS))
}

/// What runtimes print after an uncaught error, besides its indented stack frames.
const TRAILERS: &[&str] = &[
    "Node.js v",
    "Bun v",
    "}",
    "]",
    "note: ",
    "stack backtrace:",
    "[signal ",
    "exit status ",
];
/// All that follows these is no error of its own: the stacks of Go, and the finalizers of Python.
const EPILOGUES: &[&str] = &["goroutine ", "Exception ignored "];

/// The line that names the programming mistake with which a program has ended, given its last output. An error
/// that other words follow was only logged.
pub(super) fn find_fatal_mistake(output: &str) -> Option<&str> {
    let begins_with =
        |line: &str, starts: &[&str]| starts.iter().any(|start| line.starts_with(start));
    let lines = output
        .lines()
        .take_while(|line| !begins_with(line, EPILOGUES));
    let errors = lines.filter(|line| {
        !(line.is_empty() || line.starts_with([' ', '\t']) || begins_with(line, TRAILERS))
    });
    // Node.js names its version after an uncaught error, but not after a stack that a program prints.
    let is_logged = output.lines().last()?.starts_with("    at ") && !output.contains("Uncaught");
    errors
        .last()
        .filter(|line| names_mistake(line) && !is_logged)
}

/// The words of an error in lower case, between spaces. `NotLeaderException` has three.
pub(super) struct ErrorWords(String);

impl ErrorWords {
    pub(super) fn of(text: &str) -> Self {
        let text = if names_mistake(text) { "" } else { text };
        let parts = NETWORK_TYPE_ERRORS
            .iter()
            .map(|it| (*it, "connect"))
            .chain(CONSTANT_PARTS);
        let implied = join(parts.filter(|it| text.contains(it.0)).map(|it| it.1), " ");
        let words = text.to_snake_case().replace('_', " ");
        let words = Self(format!(" {words} {implied} "));
        if words.has_any(DEFECTS) {
            Self(String::new())
        } else {
            words
        }
    }

    pub(super) fn is_decline(&self) -> bool {
        self.has_any(REDIRECTIONS) || self.is_conflict()
    }

    pub(super) fn is_conflict(&self) -> bool {
        self.has_any(CONFLICTS)
    }

    pub(super) fn is_cancellation(&self) -> bool {
        self.has_any(&["cancel", "cancelled", "cancellation", "cancelling"])
    }

    pub(super) fn is_timeout(&self) -> bool {
        self.has_any(TIMEOUTS)
    }

    pub(super) fn is_transient(&self) -> bool {
        self.is_timeout() || self.has_any(DISRUPTIONS)
    }

    fn has_any(&self, phrases: &[&str]) -> bool {
        let mut matches = phrases.iter().flat_map(|it| self.0.match_indices(it));
        matches.any(|(at, phrase)| {
            let ending = self.0[at + phrase.len()..]
                .split(' ')
                .next()
                .unwrap_or_default();
            self.0[..at].ends_with(' ') && ENDINGS.contains(&ending)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_error_of_a_program_has_ended_it() {
        let mistakes = [
            "    socket.write(x)\n           ^\n\nTypeError: Cannot read properties of null\n    at next (a.js:1:2)\n\nNode.js v20.1.0",
            "ConnectionError: closed\n\nDuring handling of the above exception, another exception occurred:\n\nAttributeError: no 'write'",
            "panic: runtime error: invalid memory address or nil pointer dereference\n\ngoroutine 1 [running]:\nmain.(*Conn).handleError(0x0)",
            "TypeError [ERR_INVALID_ARG_TYPE]: no string\n    at write (a.js:1:2) {\n  code: 1\n}\n\nNode.js v20.1.0",
            "pool.rb:3:in `take': undefined method `write' for nil (NoMethodError)\n\tfrom main.rb:1",
            "thread 'main' panicked at src/pool.rs:9:5:\ncalled `Option::unwrap()` on a `None` value",
            "Exception in thread \"main\" java.lang.NullPointerException\n\tat Pool.take(Pool.java:3)",
        ];
        for output in mistakes {
            assert!(find_fatal_mistake(output).is_some(), "{output}");
        }
        let others = [
            "TypeError: fetch failed\n    at fetch (a.js:1:2)\n  [cause]: Error: connect ECONNREFUSED",
            "TypeError: x is not a function\n    at invoke (a.js:1:2)\nError: read ECONNRESET\n    at TCP.onStreamRead",
            "KeyError: 'conn'\n\nDuring handling of the above exception, another exception occurred:\n\nredis.ConnectionError: reset",
            "Traceback (most recent call last):\n    except KeyError: connect()\nConnectionRefusedError",
            "IndexError: pop from empty list\n\nTraceback (most recent call last):\n  File \"a.py\"\npool.PoolTimeout: no slot",
            "ConnectionRefusedError: 111\nException ignored in: <function __del__>\nAttributeError: no 'socket'",
            "TypeError: x is not a function\n    at invoke (a.js:1:2)",
            "TypeError: x is not a function\n    at invoke (a.js:1:2)\nconnection lost, exiting",
        ];
        for output in others {
            assert_eq!(find_fatal_mistake(output), None, "{output}");
        }
    }

    #[test]
    fn only_whole_words_count_and_none_beside_a_mistake() {
        let declines = "NotLeaderException|NOT_LEADER|lost leadership|redirected|SQLITE_BUSY|WriteConflict|DuplicateKeyError: conflict|\
            OperationalError: database is locked|database table is locked|SQLITE_LOCKED|SerializationFailure|\
            Record has changed since last read in table|ORA-08177: can't serialize access|WatchError|\
            restart transaction: TransactionRetryWithProtoRefreshError|OptimisticLockException|\
            redis: transaction failed|BadVersionError|READONLY You can't write against a read only replica|\
            could not be acquired immediately and NOWAIT is set.";
        let transients = "read ECONNRESET|EOFError|unexpected EOF|SocketTimeoutException|RemoteDisconnected|\
            ConnectionResetError|BrokenPipeError|TypeError: fetch failed|ETIMEDOUT|Overloaded|\
            ZCONNECTIONLOSS|ESOCKETTIMEDOUT|TRYAGAIN|ClientConnectorError|TypeError: terminated|\
            {error,econnrefused}|:etimedout|SSLEOFError|http.client.IncompleteRead|\
            AbortError: This operation was aborted|TaskCanceledException: A task was canceled.|execution expired|\
            Elapsed(())|canceling statement due to statement timeout|MySQL server has gone away|\
            CommunicationsException: Communications link failure|Unexpected end of stream.|\
            An I/O error occurred while sending to the backend.|sorry, too many clients already|\
            MongoNetworkError|NoHostAvailable|Error: Premature close|Empty reply from server|\
            error sending request for url|Exception while reading from stream|error communicating with the server|\
            Could not get a resource from the pool|Reached the max retries per request limit|ClusterDownError|\
            ERR max number of clients reached|Queue limit reached.|Response payload is not completed";
        let neither = "no leaderboard|x instanceof y|busybox|unclosed file|adapter.py|KeyError: 'leader'|\
            AttributeError: no attribute 'connect'|java.lang.NullPointerException: timeout|index out of range in leader.go|\
            AssertionError: two leaders|Cannot read properties of undefined (reading 'leader')|\
            panic: send on closed channel|runtime error: hash of unhashable type leader|LookupError: leader|\
            NoSuchMethodError: Client.connect()|NoClassDefFoundError: com/x/Connection|\
            context canceled|CancelledError|canceling statement due to user request|conn busy|\
            Cannot operate on a closed database.|I/O operation on closed file|current transaction is aborted|\
            JdbcSQLNonTransientConnectionException: File corrupted while reading record|busy buffer|tx is closed|\
            Failure while replaying WAL file: Conflict on tuple deletion!|a connection is already acquired|\
            all goroutines are asleep - deadlock!";
        for (texts, expected) in [
            (declines, (true, false)),
            (transients, (false, true)),
            (neither, (false, false)),
        ] {
            for text in texts.split('|') {
                let words = ErrorWords::of(text);
                assert_eq!(
                    (words.is_decline(), words.is_transient()),
                    expected,
                    "{text}"
                );
            }
        }
    }
}
