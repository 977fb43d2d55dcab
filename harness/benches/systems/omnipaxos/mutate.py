"""`mutate.py DIRECTORY` plants the bugs in a copy of omnipaxos and of the server. The variable BUG turns one on."""
import pathlib
import re
import sys

LEADER, FOLLOWER = "lib/src/sequence_paxos/leader.rs", "lib/src/sequence_paxos/follower.rs"
STORAGE, UTIL, ELECTION = "lib/src/storage/internal_storage.rs", "lib/src/util.rs", "lib/src/ballot_leader_election.rs"
MAIN = "main.rs"
# name: (file, a pattern that occurs once, its replacement).
# In the replacement, @ is the pattern, and ON is true if the bug is on.
EDITS = {
    # The promise is kept only in memory.
    "promise-not-persisted": (STORAGE, "self.storage.set_promise(n_prom)", "if ON { Ok(()) } else { @ }"),
    # The prepare phase adopts the longest log, whatever its ballot.
    "adopt-longest-log": (UTIL, "promise_meta > self.max_promise_meta",
                          "(if ON { promise_meta.accepted_idx > self.max_promise_meta.accepted_idx } else { @ })"),
    # A follower accepts messages of a ballot below its promise.
    "accept-lower-ballot": (FOLLOWER, "std::cmp::Ordering::Equal => true,", "@ std::cmp::Ordering::Greater if ON => true,"),
    # The prepare phase does not count the leader, so it needs all of three nodes.
    "prepare-quorum-large": (UTIL, "self.quorum.is_prepare_quorum(num_promised)",
                             "@ && (!ON || self.quorum.is_prepare_quorum(num_promised - 1))"),
    # The accept phase counts the leader twice. This needs more than three nodes.
    "accept-quorum-small": (UTIL, "self.quorum.is_accept_quorum(num_accepted)",
                            "@ || (ON && self.quorum.is_accept_quorum(num_accepted + 1))"),
    # A follower ignores a gap in the sequence numbers.
    "gap-ignored": (UTIL, "msg_seq_num.counter == self.counter + 1", "(@ || (ON && msg_seq_num.counter > self.counter))"),
    # The leader decides its whole log, beyond what the quorum has accepted.
    "decide-past-accepted": (LEADER, "let decided_idx = accepted.accepted_idx;",
                             "@ let decided_idx = if ON { self.internal_storage.get_accepted_idx() } else { decided_idx };"),
    # After a restart or reconnection, a follower ignores the Prepare of the ballot that it has promised.
    "no-resync": (FOLLOWER, "self.state.1 == Phase::Recover", "@ && !ON"),
    # A restarted leader keeps its ballot in the election, although it can no longer lead in it.
    "restart-keeps-ballot": (ELECTION, "initial_ballot.n = RECOVERY_ROUND;", "if ON { initial_ballot.n = b.n } else { @ }"),
    # The directory is not synced after the log is replaced.
    "rename-not-synced": (MAIN, 'File::open(".")?.sync_all()?;', "if !ON { @ }"),
    # The lease counts from the decision, not from the proposal.
    "lease-from-ack": (MAIN, "self.lease_end = Some(proposed + LEASE);",
                       "@ if ON { self.lease_end = Some(Instant::now() + LEASE) }"),
    # A new leader waits for one round of heartbeats, not for the end of the old lease.
    "lease-not-awaited": (MAIN, "self.since.elapsed() < LEASE + LEASE / 4", "@ && !(ON && self.since.elapsed() >= TICK * ROUND)"),
    # Not a bug: reads under correct leases. The two bugs above need them, too.
    "leases": (MAIN, 'args.iter().any(|arg| arg == "--leases")',
               '@ || ON || bug::on("lease-from-ack") || bug::on("lease-not-awaited")'),
    # Two bugs of the published library, which are repaired unless they are on.
    # After an AcceptSync, new entries still join an AcceptDecide that is queued before it.
    "upstream-resent-promise": (LEADER, "self.leader_state.increment_seq_num_session(to);",
                                "@ if !ON { self.leader_state.set_latest_accept_meta(to, None) }"),
    # A delta is merged into a snapshot at the new decided index, not the old one.
    "upstream-delta": (STORAGE, "let mut snapshot = self.create_decided_snapshot()?;",
                       "let old = self.storage.get_decided_idx()?;"
                       "let mut snapshot = if ON { self.create_decided_snapshot()? } else { self.create_snapshot(old)? };"),
}
BUG = """
#[allow(missing_docs)]
pub mod bug {
    static NAME: std::sync::LazyLock<String> = std::sync::LazyLock::new(|| std::env::var("BUG").unwrap_or_default());
    pub fn on(name: &str) -> bool { *NAME == name }
}
"""

root = pathlib.Path(sys.argv[1])
for name, (file, old, new) in EDITS.items():
    text = (root / file).read_text()
    assert text.count(old) == 1, f"{name}: {old!r} occurs {text.count(old)} times in {file}"
    new = re.sub(r"\bON\b", f'bug::on("{name}")', new)
    new = new.replace("bug::", "omnipaxos::bug::" if file == MAIN else "crate::bug::")
    (root / file).write_text(text.replace(old, new.replace("@", old)))
with open(root / "lib/src/lib.rs", "a") as lib:
    lib.write(BUG)
