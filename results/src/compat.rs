//! Names and paths of earlier releases. Nothing in this workspace uses them.
//!
//! Rust ignores `#[deprecated]` on a re-export, and a type alias cannot stand for a trait, a tuple or
//! unit struct, or the variants of an enum in `use`. So only some names are deprecated.

/// Expands to the earlier names of the calling module, since an alias has to be declared there.
macro_rules! earlier_names {
    (crate) => {
        #[doc(hidden)]
        pub use {
            history::assumptions::{InitialContent as Held, InitialState as Initial},
            history::event::EventBody as Body,
            history::fault::FaultPhase as Phase,
            history::{assumptions, event, fault, journal, message, position},
            operation::micro::{MicroOp as Micro, ReadObservation as Seen},
            operation::{OperationKind as Kind, micro, outcome, scalar},
            statistics::{proof, rate, shift},
            verdict::{gates, reasons, signature},
        };
        #[doc(hidden)]
        #[deprecated = "use `EventStamp`"]
        pub type Stamp = history::EventStamp;
        #[doc(hidden)]
        #[deprecated = "use `HistoryEvent`"]
        pub type Event = history::event::HistoryEvent;
        #[doc(hidden)]
        #[deprecated = "use `MachineStall`"]
        pub type Standstill = history::fault::MachineStall;
        #[doc(hidden)]
        #[deprecated = "use `MessageJournal`"]
        pub type Messages = history::message::MessageJournal;
        #[doc(hidden)]
        #[deprecated = "use `LockGrant`"]
        pub type Grant = operation::outcome::LockGrant;
        #[doc(hidden)]
        #[deprecated = "use `TableRow`"]
        pub type Row = operation::outcome::TableRow;
        #[doc(hidden)]
        #[deprecated = "use `RunRecord`"]
        pub type Record = record::RunRecord;
    };
    (export) => {
        #[doc(hidden)]
        pub use self::ExportEvent as Moment;
        #[doc(hidden)]
        #[deprecated = "use `ExportEvents`"]
        pub type Moments<'a> = ExportEvents<'a>;
        #[doc(hidden)]
        #[deprecated = "use `ExportFormat`"]
        pub type Format = ExportFormat;
        #[doc(hidden)]
        #[deprecated = "use `ExportedHistory`"]
        pub type Exported<'a> = ExportedHistory<'a>;
    };
    (history) => {
        #[doc(hidden)]
        #[deprecated = "use `EventStamp`"]
        pub type Stamp = EventStamp;
        #[doc(hidden)]
        pub mod position {
            pub use super::{EventPosition, EventPosition as Position};
        }
    };
    (history::assumptions) => {
        #[doc(hidden)]
        pub use self::{
            InitialContent as Held, InitialState as Initial, ProtocolErrorPolicy as Protocol,
        };
    };
    (history::event) => {
        #[doc(hidden)]
        pub use self::{EventBody as Body, EventType as LineType};
        #[doc(hidden)]
        #[deprecated = "use `EventLine`"]
        pub type Line = EventLine;
        #[doc(hidden)]
        #[deprecated = "use `HistoryEvent`"]
        pub type Event = HistoryEvent;
    };
    (history::fault) => {
        #[doc(hidden)]
        pub use self::FaultPhase as Phase;
        #[doc(hidden)]
        #[deprecated = "use `MachineStall`"]
        pub type Standstill = MachineStall;
    };
    (history::journal) => {
        #[doc(hidden)]
        #[deprecated = "use `JournalHeader`"]
        pub type Header = JournalHeader;
        #[doc(hidden)]
        pub mod skim {
            pub use super::index::{SkimmedClientEvent, SkimmedLine, skim};
        }
    };
    (history::journal::index) => {
        #[doc(hidden)]
        #[deprecated = "use `IndexedOperation`"]
        pub type Entry = IndexedOperation;
        #[doc(hidden)]
        #[deprecated = "use `JournalIndex`"]
        pub type Index = JournalIndex;
        #[doc(hidden)]
        #[deprecated = "use `NameInterner`"]
        pub type Names = NameInterner;
    };
    (history::message) => {
        #[doc(hidden)]
        pub use self::MessageAction as Act;
        #[doc(hidden)]
        #[deprecated = "use `ClockReadings`"]
        pub type Clocks = ClockReadings;
        #[doc(hidden)]
        #[deprecated = "use `HybridTimestamp`"]
        pub type Hybrid = HybridTimestamp;
        #[doc(hidden)]
        #[deprecated = "use `MessageAlteration`"]
        pub type Alteration = MessageAlteration;
        #[doc(hidden)]
        #[deprecated = "use `MessageJournal`"]
        pub type Messages = MessageJournal;
        #[doc(hidden)]
        #[deprecated = "use `MessageJournalHeader`"]
        pub type MessagesHeader = MessageJournalHeader;
        #[doc(hidden)]
        #[deprecated = "use `MessageJournalWriter`"]
        pub type MessagesWriter = MessageJournalWriter;
        #[doc(hidden)]
        #[deprecated = "use `MessageKinds`"]
        pub type Kinds = MessageKinds;
        #[doc(hidden)]
        #[deprecated = "use `MessageLoss`"]
        pub type Loss = MessageLoss;
    };
    (import) => {
        #[doc(hidden)]
        pub use self::{FileLocation as Where, ImportedObjectKind as Object};
        #[doc(hidden)]
        #[deprecated = "use `EventPositions`"]
        pub type Places = EventPositions;
        #[doc(hidden)]
        #[deprecated = "use `ImportFormat`"]
        pub type Format = ImportFormat;
        #[doc(hidden)]
        #[deprecated = "use `ImportedHistory`"]
        pub type Imported = ImportedHistory;
    };
    (operation) => {
        #[doc(hidden)]
        pub use self::OperationKind as Kind;
        #[doc(hidden)]
        #[deprecated = "use `LockGrant`"]
        pub type Grant = LockGrant;
        #[doc(hidden)]
        #[deprecated = "use `TableRow`"]
        pub type Row = TableRow;
    };
    (operation::micro) => {
        #[doc(hidden)]
        pub use self::{MicroOp as Micro, ReadObservation as Seen};
    };
    (operation::outcome) => {
        #[doc(hidden)]
        #[deprecated = "use `LockGrant`"]
        pub type Grant = LockGrant;
        #[doc(hidden)]
        #[deprecated = "use `TableRow`"]
        pub type Row = TableRow;
    };
    (options) => {
        #[doc(hidden)]
        pub use self::{ByteRate as Rate, HumanDuration as Time};
        #[doc(hidden)]
        #[deprecated = "use `DurationRange`"]
        pub type TimeRange = DurationRange;
    };
    (options::forms) => {
        #[doc(hidden)]
        pub use self::{
            DurationFormat as Moment, DurationRangeFormat as Range, FileNameFormat as Name,
            IntegerFormat as Whole, PositiveDurationFormat as Length, RateFormat as PerSecond,
            ShareFormat as Share, ValueFormat as Form,
        };
    };
    (record) => {
        #[doc(hidden)]
        #[deprecated = "use `RunRecord`"]
        pub type Record = RunRecord;
    };
    (report) => {
        #[doc(hidden)]
        #[deprecated = "use `RunReport`"]
        pub type Report<'a> = RunReport<'a>;
    };
    (report::text) => {
        #[doc(hidden)]
        #[deprecated = "use `Outcome::to_string`"]
        pub fn ending(outcome: &crate::Outcome) -> String {
            outcome.to_string()
        }
    };
    (schema) => {
        #[doc(hidden)]
        #[deprecated = "use `PublishedSchema`"]
        pub type Published = PublishedSchema;
    };
    (statistics) => {
        #[doc(hidden)]
        pub mod rate {
            pub use super::{CONFIDENCE, MeasuredRate, MeasuredRate as Rate, trials_for};
        }
        #[doc(hidden)]
        pub mod shift {
            pub use super::{interval, median};
        }
    };
    (statistics::proof) => {
        #[doc(hidden)]
        #[deprecated = "use `ControlResult`"]
        pub type Control = ControlResult;
        #[doc(hidden)]
        #[deprecated = "use `MeasuredRate`"]
        pub type Rate = MeasuredRate;
        #[doc(hidden)]
        #[deprecated = "use `ProofReport`"]
        pub type Proof = ProofReport;
        #[doc(hidden)]
        #[deprecated = "use `UnexpectedTrial`"]
        pub type Miss = UnexpectedTrial;
    };
    (verdict) => {
        /// Two of the checkers for liveness. [`RunVerdict::liveness`] combines all of them.
        pub const LIVENESS: [&str; 2] = ["recovery", "read-back"];
        #[doc(hidden)]
        #[deprecated = "use `AnswerCounts`"]
        pub type Answered = AnswerCounts;
        #[doc(hidden)]
        #[deprecated = "use `LatencySummary`"]
        pub type Latency = LatencySummary;
        #[doc(hidden)]
        #[deprecated = "use `OutcomeCounts`"]
        pub type Counts = OutcomeCounts;
        #[doc(hidden)]
        #[deprecated = "use `RecoveryTimes`"]
        pub type Recovery = RecoveryTimes;
    };
    (verdict::cycle) => {
        #[doc(hidden)]
        #[deprecated = "use `DependencyEdge`"]
        pub type Edge = DependencyEdge;
    };
    (verdict::gates) => {
        #[doc(hidden)]
        pub use self::MetricUnit as Unit;
        #[doc(hidden)]
        #[deprecated = "use `GateMetric`"]
        pub type Figure = GateMetric;
        #[doc(hidden)]
        #[deprecated = "use `GateOutcome`"]
        pub type Judged = GateOutcome;
    };
    (verdict::held) => {
        #[doc(hidden)]
        pub use self::HoldTimes as Held;
        #[doc(hidden)]
        #[deprecated = "use `PermitUsage`"]
        pub type Permits = PermitUsage;
    };
    (verdict::once) => {
        #[doc(hidden)]
        #[deprecated = "use `CorroboratingChecker`"]
        pub type Finder = CorroboratingChecker;
        #[doc(hidden)]
        #[deprecated = "use `DeduplicatedVerdict`"]
        pub type Once = DeduplicatedVerdict;
    };
    (verdict::reasons) => {
        #[doc(hidden)]
        pub use self::ReasonScope as Of;
    };
}
