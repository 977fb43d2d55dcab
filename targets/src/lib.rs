//! What is tested: how to launch a node, know that it is ready, talk to it, and decide how each
//! operation ended. A target knows nothing of faults or checkers.
//!
//! | folder | what it holds | may use |
//! |---|---|---|
//! | [`node`] | what a node is told and says; the runtime of reference nodes | – |
//! | [`yaml`] | the YAML parser for Compose files and suites | – |
//! | [`target`] | the interface of every target, and of its clients | `node` |
//! | [`reference`](mod@reference) | small systems of ours, with planted bugs | `node`, `target` |
//! | [`custom`] | your own programs, described in a suite | `node`, `target`, `yaml` |
//! | [`systems`] | real systems, such as etcd and PostgreSQL | `node`, `target`, `custom` |
//!
//! A new target is a file or folder in one of the last three, with its `mod` and its row in that
//! folder's `ALL`.
#![forbid(unsafe_code)]

#[macro_use]
mod compat;

pub mod custom;
pub mod node;
pub mod reference;
pub mod systems;
pub mod target;
pub mod yaml;

pub use node::{
    Container, ContainerMount, Launch, MemberChange, NodeSpec, PlantedBug, Router, Status,
    StopMethod, TopologyShape,
};
pub use target::{Client, ClientSpec, Pending, Session, System, Target};

/// Every target.
pub static ALL: &[&dyn Target] = &joined::<
    &dyn Target,
    { reference::ALL.len() + custom::ALL.len() + systems::ALL.len() },
>(&[reference::ALL, custom::ALL, systems::ALL]);

pub(crate) const fn joined<T: Copy, const COUNT: usize>(lists: &[&[T]]) -> [T; COUNT] {
    let mut all = [lists[0][0]; COUNT];
    let (mut list, mut row, mut at) = (0, 0, 0);
    while at < COUNT {
        if row < lists[list].len() {
            all[at] = lists[list][row];
            at += 1;
            row += 1;
        } else {
            list += 1;
            row = 0;
        }
    }
    all
}

/// The target with this name.
pub fn find(name: &str) -> Option<&'static dyn Target> {
    ALL.iter().copied().find(|target| target.name() == name)
}

earlier_names!(crate);
