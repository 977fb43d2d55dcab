//! Node processes: addresses, spawning, guarding, readiness.
//!
//! | module | what it does |
//! |---|---|
//! | `processes` | starts and stops all nodes of a run, and exposes them to faults |
//! | `nodes` | the interface through which a run waits for nodes |
//! | `node`, `process_status` | one node and the state of its process |
//! | `launch` | prepares and starts the process of a node |
//! | `startup` | starts nodes in the order of their dependencies, and waits for them |
//! | `restart` | decides what an exit means, and applies restart policies |
//! | `lifecycle` | stops, empties and excuses the nodes that leave or join |
//! | `restart_loop` | detects a service that never starts |
//! | `signals` | terminates, pauses and resumes a node |
//! | `client_processes` | signals the processes of an adapter, and lists their ports |
//! | `grace` | how long a node may take to exit |
//! | `ready`, `idle` | decides when a node is ready |
//! | `spawn` | starts processes, from threads that live as long as the cluster |
//! | `reaper` | the parent of a node or an adapter, which cleans up after it |
//! | [`guard`] | cleans up after a run whose controller has ended |
//! | `shared_files` | finds and removes the files that a run creates in `/dev/shm` |
//! | [`addresses`] | reserves loopback addresses |
//! | `ownership` | which run and node a process belongs to; processes of killed runs |
//! | `bypass`, `inspector`, `channels` | watch for connections and sockets that could bypass the fabric |
//! | `group_channels` | finds the sockets and files that a group shares with the others |
//! | `traffic`, `unix_sockets` | judge the TCP and UDP sockets of nodes, and their Unix sockets and pipes |
//! | `socket_tables`, `socket_query` | ask the kernel for sockets, and for their other ends |
//! | `pending_heals` | records the heal commands that a killed run would leave undone |
//! | `starvation` | measures how long nodes waited for a CPU |
//! | `mount` | mounts a FUSE layer for disk faults over a node's files |
//! | `view`, `overlay` | give a node a private view of the user's project |
//! | `held_calls`, `descriptors` | hold the system calls that the disk layer, mirrors and views must see |
//! | `localhost` | the gaps of mirrored ports and views |
//! | `container` | runs a node in a container |
//! | `clocks` | skews the clocks of all processes of a node |
//! | `trace_stops` | tells paused threads from those that `clocks` holds for a moment |
//! | `logs`, `procfs`, `error` | the output of nodes, processes and sockets in `/proc`, and errors |
//!
//! No node outlives its run. [`Cluster::stop`] stops all nodes and kills stragglers, and dropping
//! the cluster kills the nodes. If the controller is killed, each reaper kills its descendants, and
//! the guard kills containers and commands.

pub mod addresses;
mod bypass;
mod channels;
mod client_processes;
mod clocks;
mod container;
mod descriptors;
mod error;
mod grace;
mod group_channels;
pub mod guard;
mod held_calls;
mod idle;
mod inspector;
mod launch;
mod lifecycle;
mod localhost;
mod logs;
mod mount;
mod node;
mod nodes;
mod overlay;
mod ownership;
pub(crate) mod pending_heals;
mod process_status;
mod processes;
pub(crate) mod procfs;
mod ready;
mod reaper;
mod restart;
mod restart_loop;
mod shared_files;
mod signals;
mod socket_query;
mod socket_tables;
mod spawn;
mod startup;
mod starvation;
mod trace_stops;
mod traffic;
mod unix_sockets;
mod view;

pub use self::addresses::{AddressBlock, AddressLayout, NODES_MAX};
pub use self::bypass::BypassMonitor;
pub(crate) use self::bypass::explain_bypass;
pub(crate) use self::channels::{ChannelFindings, Suspicion};
pub(crate) use self::client_processes::{AdapterProcesses, Adapters, Impairment};
pub(crate) use self::clocks::request_delay;
pub use self::container::unpack_images;
pub use self::error::{ClusterError, ProbeFault, UnreadyNode};
pub use self::guard::CleanupGuard;
pub(crate) use self::logs::{find_address_conflict, last_log_lines};
pub(crate) use self::nodes::Nodes;
pub use self::ownership::{
    OrphanProcess, ProcfsSocketOwners, hold, is_held, is_running, orphans, started,
};
pub use self::processes::{Cluster, ClusterSetup, can_break_disks, can_move_clocks};
pub(crate) use self::procfs::{ProcessStat, is_reaper, numeric_entries};
pub(crate) use self::reaper::run_if_reaper;
pub use self::starvation::StarvationTracker;
