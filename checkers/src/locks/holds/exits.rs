//! Locks that end with the process of the node that granted them, as file locks do.

use tribunal_results::history::fault::HOLDS_CLIENT_LOCKS;
use tribunal_results::{Call, History, Nanos, NodeState};

/// Either all nodes of a run hold their clients' locks, or none does.
pub(crate) fn locks_end_with_nodes(history: &History) -> bool {
    let first = history.node_events().first();
    first.is_some_and(|(_, event)| event.detail.ends_with(HOLDS_CLIENT_LOCKS))
}

/// Limits the end of a lease, if there is one, to the time until which the holding process certainly
/// lived.
///
/// An exit is recorded some time after the kernel has released the locks, so its event gives no such
/// time. The invocation of the last call that the process acknowledged does.
pub(crate) fn cap_at_exit(history: &History, grant: &Call, lease_end: Option<Nanos>) -> Nanos {
    let (events, calls) = (history.node_events(), history.calls());
    let lease_end = lease_end.unwrap_or(Nanos::MAX);
    if !locks_end_with_nodes(history) {
        return lease_end;
    }
    let earlier = events.partition_point(|(time, _)| *time < grant.invoked.time);
    let exit = events.iter().skip(earlier).find(|(_, event)| {
        let is_alive = matches!(
            event.state,
            NodeState::Ready | NodeState::Paused | NodeState::Unresponsive
        );
        !is_alive && grant.node.as_ref() == Some(&event.node)
    });
    let gone_at = match exit {
        // Nodes are stopped only after the last call.
        Some((_, event)) if event.state == NodeState::Stopped => return lease_end,
        Some((time, _)) => *time,
        None => Nanos::MAX,
    };
    let invoked = calls.partition_point(|call| call.invoked.time < gone_at);
    let last = calls.iter().take(invoked).rfind(|call| {
        call.node == grant.node
            && call.is_ok()
            && call.completed.is_some_and(|end| end.time < gone_at)
    });
    lease_end.min(last.map_or(0, |call| call.invoked.time))
}
