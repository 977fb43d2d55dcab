//! Scripts for the coordinator: 3 permits, leases of 1000 ms, waits of 200 ms.

use super::{Bug, SemaphoreCoordinator, SemaphoreRules};
use crate::node::wire::MessageBody;
use crate::node::{MILLISECOND, Machine};
use crate::reference::locks::stage;

/// Builds a client's request: `acquire PERMITS WAIT_MS` or `release PERMITS TOKEN`.
fn request(kind: &str, numbers: &[u64]) -> MessageBody {
    let second = numbers.get(1).copied();
    let body = match kind {
        "acquire" => MessageBody::new("acquire_permits").with("wait_ms", second),
        _ => MessageBody::new("release_permits").with("token", second),
    };
    body.with("key", "a").with("permits", numbers[0])
}

fn check(bug: Option<Bug>, scripts: &str) {
    let coordinator = || -> Box<dyn Machine> {
        let rules = SemaphoreRules {
            permits: 3,
            lease: 1_000 * MILLISECOND,
            wait: 200 * MILLISECOND,
            bug,
        };
        let nodes = vec!["n1".into(), "n2".into()];
        Box::new(SemaphoreCoordinator::new("n1".into(), nodes, rules))
    };
    stage::check(&coordinator, request, scripts);
}

#[test]
fn permits_are_granted_in_fifo_order_within_capacity() {
    check(None, SCRIPTS);
}

const SCRIPTS: &str = "
    # Permits are granted while available, then in FIFO order
    0 c1 acquire 2   -> c1:token 1
    1 c2 acquire 1   -> c2:token 2
    2 c3 acquire 2   ->
    3 c4 acquire 1   ->
    4 c2 release 1 2 -> c2:ok
    5 c1 release 2 1 -> c1:ok c3:token 3 c4:token 4

    # A request that times out is refused and unblocks the next
    0 c1 acquire 2     -> c1:token 1
    1 c2 acquire 3     ->
    9 c3 acquire 1     ->
    200 wait           ->
    201 wait           -> c2:error 11 c3:token 2
    210 c4 acquire 1 5 ->
    215 wait           -> c4:error 14
    220 c5 acquire 4   -> c5:error 22
    220 c5 acquire 0   -> c5:error 22

    # Only the owner may release permits, with its token, and may release some at a time
    0 c1 acquire 3   -> c1:token 1
    1 c2 release 1 1 -> c2:error 22
    1 c1 release 1 2 -> c1:error 22
    1 c1 release 4 1 -> c1:error 22
    1 c1 release 0 1 -> c1:error 22
    1 c1 release 1   -> c1:error 22
    2 c1 release 2 1 -> c1:ok
    3 c1 release 2 1 -> c1:error 22
    4 c2 acquire 2   -> c2:token 2
    5 c1 release 1 1 -> c1:ok
    6 c1 release 1 1 -> c1:error 22

    # Permits are reclaimed when their lease expires, and not before
    0 c1 acquire 3      -> c1:token 1
    900 c2 acquire 1    ->
    999 wait            ->
    1000 wait           -> c2:token 2
    1001 c1 release 3 1 -> c1:error 22

    # Grants survive a crash with a full lease; the queue does not
    0 c1 acquire 2     -> c1:token 1
    1 c2 acquire 1     -> c2:token 2
    2 c3 acquire 1     ->
    3 c1 release 1 1   -> c1:ok c3:token 3
    4 c4 acquire 1     ->
    100 crash          ->
    101 c5 acquire 1   ->
    102 c3 release 1 3 -> c3:ok c5:token 4
    103 c1 release 1 1 -> c1:ok
    104 c6 acquire 2   ->
    304 wait           -> c6:error 11
    1050 c7 acquire 2  ->
    1099 wait          ->
    1100 wait          -> c7:token 5
";

/// With the bug, the last line of each script gets a different reply.
#[test]
fn each_planted_bug_changes_a_reply() {
    let lost_signal = "0 c1 acquire 3   -> c1:token 1
                       1 c2 acquire 1   ->
                       2 c3 acquire 1   ->
                       3 c4 acquire 1   ->
                       4 c1 release 1 1 -> c1:ok c2:token 2
                       5 c1 release 1 1 -> c1:ok c3:token 3
                       6 c1 release 1 1 ->";
    let over_grant = "0 c1 acquire 3 -> c1:token 1
                      1 c2 acquire 1 ->";
    for (bug, script, correct, buggy) in [
        (Bug::OverGrant, over_grant, "", "c2:token 2"),
        (Bug::LostSignal, lost_signal, "c1:ok c4:token 4", "c1:ok"),
    ] {
        check(None, &format!("# No bug\n{script} {correct}"));
        check(Some(bug), &format!("# {bug:?}\n{script} {buggy}"));
    }
}
