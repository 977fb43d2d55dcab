//! The names at the ends of links: nodes, which may form groups, and the clients.

/// The endpoint that stands for all clients.
pub const CLIENTS: &str = "clients";

/// The group in the name of a node, such as `store` in `store.n1`.
pub fn group_of(node: &str) -> Option<&str> {
    node.rsplit_once('.').map(|(group, _)| group)
}

/// Like [`group_of`], but empty if the system has no groups.
pub fn group_name(node: &str) -> &str {
    group_of(node).unwrap_or_default()
}
