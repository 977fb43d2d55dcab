//! Faults for externally managed nodes: on other machines, in a cluster manager, or in a cloud.

pub mod command;
mod error_output;
