//! The group in the name of a node, such as `store` in `store.n1`.

/// Returns the group prefix of a node's name; `None` if the name has none.
pub fn group_of(node: &str) -> Option<&str> {
    tribunal_results::history::endpoint::group_of(node)
}
