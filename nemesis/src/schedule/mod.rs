//! Decides when to inject which fault. A plan has explicit steps, and a seeded random sequence of
//! faults (the *mix*). Each fault of the mix follows a fault-free pause, stays active for some
//! time, and is then healed.
//!
//! Each round of the mix injects every fault of the plan once, in random order. A fault's choices
//! (its position in the round, its timing, its targets) come from a separate random stream, named
//! by seed, round and fault. Adding a fault to a plan therefore does not change the others.
//!
//! A step starts at a given time or on a trigger. It may hold a recorded injection, which `replay`
//! uses.
//!
//! | module | what it does |
//! |---|---|
//! | `plan` | the faults of one run, and their validation |
//! | `conduct` | runs the mix and the steps, and reports them |
//! | `first_start` | crashes a node while it creates its files |
//! | `coverage` | what a plan demands of the coverage of aimed faults |
//! | `draw` | chooses the next fault of the mix |
//! | `reach` | keeps faults away from idle links and empty disks |
//! | `unused_groups` | notices that a fault struck a group that nothing uses |
//! | `events` | the events that report an injection |
//! | `observed` | the traffic that a fault should have prevented |
//! | `step` | steps and their triggers, as data |
//! | `fault_plan` | a fault as plans store it; its victims and settings as types |
//! | `step_event`, `awaited` | the events at which a step strikes or ends; waits for them |
//! | `waiters` | matches reported events with the steps that wait for them |
//! | `time_limits` | keeps a fault that hangs or panics from ending the run |
//! | `timeline` | postpones steps while an earlier one waits for its point or for the system |
//! | `triggers` | fires triggers during a run; suspends faults and changes the plan |
//! | `admission` | conflicts between faults, and the budget |
//! | `stretch` | makes the faults of a plan last longer |
//! | `rehearse` | checks before the run that each fault can happen |

mod admission;
mod awaited;
mod conduct;
mod coverage;
mod draw;
mod events;
mod fault_plan;
mod first_start;
mod observed;
mod plan;
mod reach;
mod rehearse;
mod step;
mod step_event;
mod stretch;
mod time_limits;
mod timeline;
mod triggers;
mod unused_groups;
mod waiters;

pub use crate::faults::heal_all;
pub use admission::DisruptionBudget;
pub use conduct::conduct;
pub use coverage::CoverageGoal;
pub use fault_plan::{AUTO, FaultPlan, FaultSetting, Victims};
pub use first_start::strike_first_start;
pub use plan::{NemesisPlan, OVERLAP_MAX, OwnFaults, STEPS_MAX, check};
pub use rehearse::Conditions;
pub use step::{CUES, ScheduleStep, StepAction, StepStart, StepTrigger};
pub use step_event::{AwaitedEvents, EventRole, RARE, StepEvent, SystemState};
pub use stretch::StretchedPlan;
pub use triggers::{NemesisChange, ProgressSource, StepTriggers};
pub use waiters::EventSource;
