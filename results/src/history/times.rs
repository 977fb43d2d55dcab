//! The times on which verdicts depend. Poll intervals are with the code that polls.

use std::time::Duration;

use crate::Nanos;

const MILLISECOND: Nanos = 1_000_000;
const SECOND: Nanos = 1_000 * MILLISECOND;

// The system's own timers

/// The default of `recovery`, also for a record that has none.
pub const DEFAULT_RECOVERY: Nanos = 10 * SECOND;
/// The default timers of common replicated systems expire within this time.
pub const REACTION_MAX: Duration = Duration::from_secs(75);
/// A shorter stall of the machine ends no session.
pub const SESSION_MIN: Nanos = SECOND;

// Delays in recording

/// The shortest delay that counts as a stall. Shorter ones are normal for a loaded machine or a slow disk.
pub const STALL_MIN: Duration = Duration::from_millis(500);
/// How late a stall may be recorded. A history that is checked during its run may still lack one.
pub const STALL_RECORDING_DELAY: Nanos = 500 * MILLISECOND;
/// How much longer than a deadline a run waits. Stalls do not count towards it, and are recorded late.
pub const DEADLINE_MARGIN: Nanos = 2 * STALL_RECORDING_DELAY;
/// The longest delay between a node printing a line and Tribunal recording it.
pub const LOG_DELAY_MAX: Nanos = 50 * MILLISECOND;
/// After the first write, the leader may take this long to be known.
pub const LEADER_REPORT_DELAY: Nanos = SECOND;

// Clients and their requests

/// How long clients may need to notice that a node has gone or returned.
pub const RECONNECT_TIME: Nanos = 250 * MILLISECOND;
/// The shortest time for which a client fails before it is replaced.
pub const CLIENT_FAILING_MIN: Nanos = 250 * MILLISECOND;
/// An operation that is pending when a partition heals counts as unanswered if it has waited this long.
pub const UNANSWERED_AFTER: Nanos = 250 * MILLISECOND;
/// How long a request may plausibly be under way after its client has given up and faults are healed.
pub const REQUEST_LINGER_TIME: Nanos = SECOND;
/// An answer is assumed to be under way for half of its lease, and at least this long. Otherwise,
/// ordinary latency would make consecutive holds seem to overlap.
pub const GRANT_DELAY_MIN: Nanos = 100 * MILLISECOND;
/// How long before and after a fault a write may be missed because the fault ended the subscriptions.
/// Subscribers stall for up to two seconds on purpose, and then need time to reconnect.
pub const RESUBSCRIBE_TIME: Nanos = 2_500 * MILLISECOND;
/// How long a run waits for the next attempt of an operation that it asks for. The workload may be
/// unable to make one.
pub const OFFER_TIME: Nanos = SECOND;
/// Failures up to the end of a period are reported if they have lasted this long.
pub const REPORTED_OUTAGE_MIN: Nanos = SECOND;
/// A wait for a free lock is reported if it has lasted this long. Correct libraries that poll took up to 0.7 s.
pub const REPORTED_SLEEP_MIN: Nanos = 2 * SECOND;
/// A client that crashes after a call of this length may have taken the delay for an outage.
pub const SLOW_CALL: Nanos = 250 * MILLISECOND;
/// A step that Tribunal has drawn waits for the end of an outage that has lasted this long, since it
/// might cure it. Shorter ones are the unfinished recoveries at which such steps aim.
pub const OPEN_OUTAGE_MIN: Nanos = 2 * SECOND;
/// For this long after its disk has stalled, a node may exit on purpose. It may shut down in order first.
pub const STALL_EXIT_DELAY: Duration = Duration::from_secs(5);

// Replicas and background work

/// Changes that come this soon after an update are the usual lag under load.
pub const USUAL_LAG: Nanos = 500 * MILLISECOND;
/// A disagreement that lasts less than this without a fault may be ordinary replication lag.
pub const DISAGREEMENT_MIN: Nanos = SECOND;
/// The time that a replica gets for each update of a register that may change nothing, because the
/// register holds a later one.
pub const HIDDEN_UPDATE_TIME: Nanos = 100 * MILLISECOND;
/// Work counts as stuck again if none was done for this long, and for twice its longest delay so far.
/// A worker may finish its current job after a fault, and never fetch another.
pub const WORKER_SILENCE_MIN: Nanos = 500 * MILLISECOND;

// The end of a run

/// The time limit of the workload's final operations. The time that replicas get to converge is
/// added to it.
pub const FINALE_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between the two reads of all objects. Timers for expiry, eviction or compaction
/// restart with a node, so the first read may come too early to see their effect.
pub const REREAD_PAUSE: Duration = Duration::from_millis(1500);
