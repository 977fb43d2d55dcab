//! Systems under test: how to launch a node, check that it is ready, talk to it, and decide the
//! outcome of each operation.
//!
//! Implement [`Target`] and [`Client`] for real processes, or [`node::Machine`] for virtual time.

// | folder | what it holds | may use |
// |---|---|---|
// | `node` | node specifications and the wire protocol; the runtime of reference nodes | – |
// | `files` | shared operations on files and paths | – |
// | `yaml` | the YAML parser for Compose files and suites | – |
// | `target` | the interface of every target, and of its clients | `node` |
// | `reference` | small systems of ours, with planted bugs | `node`, `target` |
// | `custom` | your own programs, described in a suite | `node`, `target`, `files`, `yaml` |
// | `systems` | real systems, such as etcd and PostgreSQL | `node`, `target`, `custom`, `files` |
//
// To add a target, create a module in `reference`, `custom` or `systems`, declare it in that
// folder's `mod.rs`, and list the target in that folder's `ALL`.
#![forbid(unsafe_code)]

// Every crate that starts processes depends on this one. Those that read and check histories do not.
#[cfg(not(target_os = "linux"))]
compile_error!(
    "Tribunal needs Linux. On another system, use a container: see docs/how-to/install.md"
);

#[doc(hidden)]
pub mod custom;
#[doc(hidden)]
pub mod files;
pub mod node;
#[doc(hidden)]
pub mod reference;
#[doc(hidden)]
pub mod systems;
#[doc(hidden)]
pub mod target;
#[doc(hidden)]
pub mod yaml;

pub use node::{Launch, MemberChange, NodeSpec, PlantedBug, Status, TopologyShape};
pub use target::{Client, ClientSpec, Pending, Target};
#[doc(hidden)]
pub use {
    node::{Container, ContainerMount, Router, StopMethod},
    target::{OwnTarget, RegisteredTarget, Session, System},
};

/// Every target.
#[doc(hidden)]
pub static ALL: &[&dyn RegisteredTarget] = &concat_lists::<
    &dyn RegisteredTarget,
    { reference::ALL.len() + custom::ALL.len() + systems::ALL.len() },
>(&[reference::ALL, custom::ALL, systems::ALL]);

/// The servers that a group can name as its `system`. Like targets, they are registered here, so that
/// `custom` knows only their interface.
static DEPENDENCIES: &[&target::dependency::DependencyServer] = &[
    #[cfg(feature = "etcd")]
    &systems::etcd::DEPENDENCY,
    #[cfg(feature = "mariadb")]
    &systems::mariadb::DEPENDENCY,
    #[cfg(feature = "nats")]
    &systems::nats::DEPENDENCY,
    #[cfg(feature = "postgres")]
    &systems::postgres::DEPENDENCY,
    #[cfg(feature = "rabbitmq")]
    &systems::rabbitmq::DEPENDENCY,
    #[cfg(feature = "redis")]
    &systems::redis::DEPENDENCY,
];

fn find_dependency(name: &str) -> Option<&'static target::dependency::DependencyServer> {
    DEPENDENCIES
        .iter()
        .copied()
        .find(|server| server.name == name)
}

/// Concatenates lists at compile time. `COUNT` must be their total length.
pub(crate) const fn concat_lists<T: Copy, const COUNT: usize>(lists: &[&[T]]) -> [T; COUNT] {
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

/// Finds a built-in target by its name, to run it in virtual time.
pub fn find(name: &str) -> Option<&'static dyn RegisteredTarget> {
    ALL.iter().copied().find(|target| target.name() == name)
}
