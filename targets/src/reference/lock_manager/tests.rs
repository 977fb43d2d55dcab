//! Scripts for the coordinator (see [`stage`](crate::reference::locks::stage)); leases of 1000 ms.

use super::LockCoordinator;
use crate::node::wire::MessageBody;
use crate::node::{MILLISECOND, Machine};
use crate::reference::locks::{Bug, LockRules, stage};

/// Builds a client's request: `acquire TICKET WAIT_MS`, `acquire` (to re-enter), `renew TOKEN`,
/// `release TOKEN`, `guarded_write TOKEN`, `request` or `try_acquire`.
fn request(kind: &str, numbers: &[u64]) -> MessageBody {
    let number = numbers.first().copied();
    let body = MessageBody::new(kind).with("lock", "a");
    match kind {
        "acquire" => body
            .with("ticket", number)
            .with("wait_ms", numbers.get(1).copied()),
        "guarded_write" => body.with("key", "a").with("value", 1).with("token", number),
        _ => body.with("token", number),
    }
}

fn check(bug: Option<Bug>, scripts: &str) {
    let coordinator = || -> Box<dyn Machine> {
        let rules = LockRules {
            lease: 1_000 * MILLISECOND,
            auto_grant: true,
            bug,
        };
        let nodes = vec!["n1".into(), "n2".into()];
        Box::new(LockCoordinator::new("n1".into(), nodes, rules))
    };
    stage::check(&coordinator, request, scripts);
}

#[test]
fn locks_are_granted_in_fifo_order_and_expire_with_their_lease() {
    check(None, SCRIPTS);
}

const SCRIPTS: &str = "
    # Tickets are granted in the order of their requests
    0 c1 request       -> c1:ticket 1
    1 c2 request       -> c2:ticket 2
    2 c3 request       -> c3:ticket 3
    3 c3 acquire 3 900 ->
    4 c2 acquire 2 900 ->
    5 c1 acquire 1 900 -> c1:token 1
    6 c1 release 1     -> c2:token 2 c1:ok
    7 c2 release 2     -> c3:token 3 c2:ok
    8 c3 release 3     -> c3:ok
    9 c3 release 3     -> c3:error 22

    # A holder or waiter is refused a second ticket
    0 c1 request     -> c1:ticket 1
    0 c1 request     -> c1:error 22
    0 c1 acquire 1 0 -> c1:token 1
    0 c1 request     -> c1:error 22
    0 c2 request     -> c2:ticket 4
    0 c2 request     -> c2:error 22

    # A hold expires at the end of its lease, and not before
    0 c1 try_acquire       -> c1:token 1
    5 c2 request           -> c2:ticket 1
    6 c2 acquire 1 5000    ->
    999.999999 c1 renew 1  -> c1:token 1
    1999.999998 wait       ->
    1999.999999 c1 renew 1 -> c2:token 2 c1:error 22
    2000 c1 release 1      -> c1:error 22

    # An unclaimed grant expires, and so does its ticket
    0 c1 request         -> c1:ticket 1
    0 c2 request         -> c2:ticket 2
    1 c2 acquire 2 5000  ->
    999 wait             ->
    1000 wait            -> c2:token 2
    1001 c1 acquire 1 10 -> c1:error 22

    # Claiming restarts the lease
    0 c1 request        -> c1:ticket 1
    900 c1 acquire 1 10 -> c1:token 1
    1800 c1 renew 1     -> c1:token 1

    # A ticket is withdrawn when its wait times out
    0 c1 try_acquire     -> c1:token 1
    0 c2 request         -> c2:ticket 1
    0 c2 acquire 1 300   ->
    0 c2 acquire 1 300   -> c2:error 22
    299 wait             ->
    300 wait             -> c2:error 11
    301 c1 release 1     -> c1:ok
    302 c2 acquire 1 300 -> c2:error 22
    303 c3 try_acquire   -> c3:token 2

    # Only its owner can use a ticket, and only once
    0 c1 request      -> c1:ticket 1
    0 c2 acquire 1 10 -> c2:error 22
    0 c1 acquire 1 10 -> c1:token 1
    0 c1 acquire 1 10 -> c1:error 22
    0 c1 acquire 7 10 -> c1:error 22

    # A holder may re-enter, and must release once per entry
    0 c1 acquire        -> c1:error 22
    0 c1 try_acquire    -> c1:token 1
    900 c1 acquire      -> c1:token 1
    901 c2 acquire      -> c2:error 22
    1800 c1 release 1   -> c1:ok
    1801 c2 try_acquire -> c2:error 11
    1802 c1 release 1   -> c1:ok
    1803 c2 try_acquire -> c2:token 2

    # A grant is not held before it is claimed
    0 c1 request     -> c1:ticket 1
    0 c1 renew 1     -> c1:error 22
    0 c1 release 1   -> c1:error 22
    0 c1 acquire     -> c1:error 22
    0 c1 try_acquire -> c1:error 22

    # A try acquire never overtakes and never waits
    0 c1 try_acquire  -> c1:token 1
    0 c1 try_acquire  -> c1:error 22
    0 c2 try_acquire  -> c2:error 11
    0 c2 request      -> c2:ticket 1
    1 c1 release 1    -> c1:ok
    2 c3 try_acquire  -> c3:error 11
    3 c2 acquire 1 10 -> c2:token 2

    # Renewing or releasing needs the right owner and token
    0 c1 try_acquire -> c1:token 1
    0 c2 renew 1     -> c2:error 22
    0 c2 release 1   -> c2:error 22
    0 c1 renew 2     -> c1:error 22
    0 c1 release 0   -> c1:error 22

    # A guarded write needs a token as high as any accepted even after a crash
    0 c1 guarded_write 5 -> c1:ok
    0 c1 guarded_write 5 -> c1:ok
    0 c2 guarded_write 4 -> c2:error 22
    0 c2 guarded_write 7 -> c2:ok
    9 crash              ->
    9 c1 guarded_write 6 -> c1:error 22
    9 c1 guarded_write 7 -> c1:ok

    # Holds, counts and tokens survive a crash with a full lease, and old tickets do not
    0 c1 try_acquire          -> c1:token 1
    0 c1 acquire              -> c1:token 1
    0 c2 request              -> c2:ticket 1
    900 crash                 ->
    901 c2 acquire 1 10       -> c2:error 22
    901 c2 request            -> c2:ticket 1001
    1899 c1 release 1         -> c1:ok
    1899 c2 acquire 1001 9000 ->
    1900 wait                 -> c2:token 2
    1901 crash                ->
    1902 c2 release 2         -> c2:ok
    1903 crash                ->
    1904 c3 try_acquire       -> c3:token 3

    # An expired hold stays expired after a crash
    0 c1 try_acquire    -> c1:token 1
    1000 wait           ->
    1001 crash          ->
    1002 c1 renew 1     -> c1:error 22
    1003 c2 try_acquire -> c2:token 2
";

#[test]
fn each_planted_bug_changes_a_reply() {
    for (bug, script, correct, buggy) in BUGS {
        check(None, &format!("# No bug\n{script} {correct}"));
        check(Some(bug), &format!("# {bug:?}\n{script} {buggy}"));
    }
}

/// For each bug: a script whose last line exposes it, the correct replies, and the buggy ones.
const BUGS: [(Bug, &str, &str, &str); 7] = [
    (
        Bug::DoubleGrant,
        "0 c1 try_acquire   -> c1:token 1
         0 c2 request       -> c2:ticket 1
         0 c3 request       -> c3:ticket 2
         0 c4 request       -> c4:ticket 3
         0 c2 acquire 1 500 ->
         0 c3 acquire 2 500 ->
         0 c4 acquire 3 500 ->",
        "",
        "c2:token 2",
    ),
    (
        Bug::LifoQueue,
        "0 c1 try_acquire   -> c1:token 1
         0 c2 request       -> c2:ticket 1
         0 c3 request       -> c3:ticket 2
         0 c2 acquire 1 500 ->
         0 c3 acquire 2 500 ->
         1 c1 release 1     ->",
        "c2:token 2 c1:ok",
        "c3:token 2 c1:ok",
    ),
    (
        Bug::ForgetOnRestart,
        "0 c1 try_acquire -> c1:token 1
         1 crash          ->
         2 c2 try_acquire ->",
        "c2:error 11",
        "c2:token 2",
    ),
    (
        Bug::TokenReuse,
        "0 c1 try_acquire -> c1:token 1
         1 c1 release 1   -> c1:ok
         2 c2 try_acquire -> c2:token 2
         3 c2 release 2   -> c2:ok
         4 c1 try_acquire ->",
        "c1:token 3",
        "c1:token 2",
    ),
    (
        Bug::ReleaseByAnyone,
        "0 c1 try_acquire -> c1:token 1
         0 c2 release 9   ->",
        "c2:error 22",
        "c2:ok",
    ),
    (
        Bug::LeaseIgnoresRenewal,
        "0 c1 try_acquire    -> c1:token 1
         900 c1 renew 1      -> c1:token 1
         1000 c2 try_acquire ->",
        "c2:error 11",
        "c2:token 2",
    ),
    (
        Bug::ReentrantLeak,
        "0 c1 try_acquire -> c1:token 1
         0 c1 acquire     -> c1:token 1
         1 c1 release 1   -> c1:ok
         2 c2 try_acquire ->",
        "c2:error 11",
        "c2:token 2",
    ),
];
