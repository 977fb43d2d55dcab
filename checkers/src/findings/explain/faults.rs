//! When faults came and went, compared with the calls of a contradiction: the order in time and
//! nothing more. Whether a fault is the cause, people must find out.

use std::cmp::Reverse;
use std::collections::HashMap;

use tribunal_results::{Call, FaultPhase, FaultSpan, History, Nanos, OperationKind, Outcome};

use super::{client, ended, seconds, whose};

/// The most faults that are named for one contradiction.
const TOLD_MAX: usize = 3;
/// A fault that ended so long before the first call may still matter.
const SHORTLY: Nanos = 1_000_000_000;
/// The longest name of a call, in characters; what is longer is named by its time.
const NAME_MAX: usize = 60;

pub(super) struct FaultInterval {
    /// What was done, or else the fault's name.
    what: String,
    /// From when until when it was injected: somewhere in there it began.
    injecting: (Nanos, Nanos),
    /// From when until when it was healed. `None` if the record ends before.
    healing: Option<(Nanos, Nanos)>,
}

impl FaultInterval {
    /// Those of a history. Faults that were skipped or had no effect explain nothing.
    pub(super) fn all(history: &History) -> Vec<Self> {
        let mut moments: HashMap<(u64, FaultPhase), Nanos> = HashMap::new();
        for (time, event) in history.fault_events() {
            moments.entry((event.id, event.phase)).or_insert(time);
        }
        let spans = history.fault_spans().into_iter();
        let effective = spans.filter(|span| span.skipped.is_none() && span.bit != Some(false));
        let fault = |span: FaultSpan| {
            let heal = moments
                .get(&(span.id, FaultPhase::Heal))
                .copied()
                .or(span.to);
            let injected = moments.get(&(span.id, FaultPhase::Injected)).copied();
            Self {
                injecting: (span.from, injected.or(heal).unwrap_or(Nanos::MAX)),
                healing: heal.map(|heal| (heal, span.to.unwrap_or(Nanos::MAX))),
                what: match span.what.is_empty() {
                    true => span.fault,
                    false => span.what,
                },
            }
        };
        effective.map(fault).collect()
    }

    /// When it was over for certain.
    fn over(&self) -> Nanos {
        self.healing.map_or(Nanos::MAX, |(_, to)| to)
    }

    /// How much time there is between it and the nearest of the calls; 0 if they overlap.
    fn distance(&self, calls: &[&Call]) -> Nanos {
        let distance = |call: &&Call| {
            let after = self.injecting.0.saturating_sub(end(call));
            after.max(call.invoked.time.saturating_sub(self.over()))
        };
        calls.iter().map(distance).min().unwrap_or_default()
    }

    /// One sentence: what it was, when, and where that is among the calls.
    fn tell(&self, calls: &[&Call]) -> String {
        let to = match self.over() {
            Nanos::MAX => "the end".to_owned(),
            over => seconds(over),
        };
        let (from, when) = (seconds(self.injecting.0), self.order(calls));
        format!("Fault {} ({from} to {to}) {when}.", self.what)
    }

    fn order(&self, calls: &[&Call]) -> String {
        let began = PlaceAmongCalls::of(self.injecting, calls);
        // Of a fault that outlasts the calls, nothing more can be said.
        let ended = self
            .healing
            .map(|healing| PlaceAmongCalls::of(healing, calls));
        let ended = ended.filter(|place| !matches!(place, PlaceAmongCalls::Between(_, None)));
        let last = calls.iter().copied().max_by_key(|call| end(call));
        let name = |call: &Call| name(call, calls);
        // The same call is not named twice.
        let again = |call: &Call| match began.call() {
            Some(named) if named.invoked == call.invoked => "it".to_owned(),
            _ => name(call),
        };
        match (&began, &ended, last) {
            (_, Some(PlaceAmongCalls::Between(None, Some(first))), _) => {
                match first.invoked.time.saturating_sub(self.over()) / 1_000_000 {
                    0 => format!("ended less than 1 ms before {}", name(first)),
                    ms => format!("ended {ms} ms before {}", name(first)),
                }
            }
            (PlaceAmongCalls::During(call), Some(PlaceAmongCalls::During(same)), _)
                if call.invoked == same.invoked =>
            {
                format!("began and ended during {}", name(call))
            }
            (PlaceAmongCalls::Between(None, Some(first)), None, Some(last))
                if last.returned().is_some() =>
            {
                let (first, last) = (name(first), again(last));
                format!("lasted from before {first} until after {last}")
            }
            // It was not in force before they had ended.
            _ if calls.iter().all(|call| end(call) <= self.injecting.1) => began.start(name),
            _ => format!(
                "{} and {}",
                began.start(name),
                PlaceAmongCalls::end(ended, last, again)
            ),
        }
    }
}

/// Says when the faults near these calls came and went, the nearest first.
pub(super) fn tell(faults: &[FaultInterval], calls: &[&Call]) -> Vec<String> {
    let from = calls.iter().map(|call| call.invoked.time).min();
    let to = calls.iter().map(|call| end(call)).max();
    let (Some(from), Some(to)) = (from, to) else {
        return Vec::new();
    };
    let is_near = |fault: &&FaultInterval| {
        fault.injecting.0 < to && fault.over().saturating_add(SHORTLY) >= from
    };
    let mut near: Vec<&FaultInterval> = faults.iter().filter(is_near).collect();
    near.sort_by_key(|fault| (fault.distance(calls), Reverse(fault.injecting.0)));
    let told = near.iter().take(TOLD_MAX).map(|fault| fault.tell(calls));
    let more = match near.len().saturating_sub(TOLD_MAX) {
        0 => None,
        1 => Some("1 more fault was active around that time.".to_owned()),
        more => Some(format!("{more} more faults were active around that time.")),
    };
    told.chain(more).collect()
}

/// Says which faults were active at an instant or shortly before, the latest first.
pub(super) fn tell_at(faults: &[FaultInterval], time: Nanos) -> Vec<String> {
    let is_near = |fault: &&FaultInterval| {
        fault.injecting.0 <= time && fault.over().saturating_add(SHORTLY) >= time
    };
    let mut near: Vec<&FaultInterval> = faults.iter().filter(is_near).collect();
    near.sort_by_key(|fault| Reverse(fault.injecting.0));
    let told = near.iter().take(TOLD_MAX).map(|fault| match fault.over() {
        over if over < time => {
            format!(
                "Fault {} had ended {} ms before.",
                fault.what,
                (time - over) / 1_000_000
            )
        }
        _ => format!(
            "Fault {} was active, since {}.",
            fault.what,
            seconds(fault.injecting.0)
        ),
    });
    told.collect()
}

/// Where something that takes a while is among the calls.
enum PlaceAmongCalls<'a> {
    /// Meanwhile, this call began or ended, as the words say.
    When(&'a Call, &'static str),
    During(&'a Call),
    /// After the first of these had ended, before the second began.
    Between(Option<&'a Call>, Option<&'a Call>),
}

impl<'a> PlaceAmongCalls<'a> {
    fn of((from, to): (Nanos, Nanos), calls: &[&'a Call]) -> Self {
        let meanwhile = |time: Nanos| (from..=to).contains(&time);
        for call in calls {
            if meanwhile(call.invoked.time) {
                return Self::When(call, "began");
            }
            if call.completed.is_some_and(|stamp| meanwhile(stamp.time)) {
                return Self::When(call, finish(call));
            }
        }
        let calls = || calls.iter().copied();
        let around = calls().filter(|call| call.invoked.time < from && end(call) > to);
        if let Some(call) = around.max_by_key(|call| call.invoked) {
            return Self::During(call);
        }
        let before = calls().filter(|call| end(call) < from);
        let after = calls().filter(|call| call.invoked.time > to);
        Self::Between(
            before.max_by_key(|call| end(call)),
            after.min_by_key(|call| call.invoked),
        )
    }

    /// The call that is named to say where a beginning is.
    const fn call(&self) -> Option<&'a Call> {
        match self {
            Self::When(call, _) | Self::During(call) | Self::Between(Some(call), _) => Some(call),
            Self::Between(None, call) => *call,
        }
    }

    /// How a fault began here.
    fn start(&self, name: impl Fn(&Call) -> String) -> String {
        match self {
            Self::When(call, did) => format!("was starting when {} {did}", name(call)),
            Self::During(call) => format!("began during {}", name(call)),
            Self::Between(Some(call), _) => format!("began after {} {}", name(call), finish(call)),
            Self::Between(None, Some(call)) => format!("began before {}", name(call)),
            Self::Between(None, None) => "began".to_owned(),
        }
    }

    /// How a fault ended here, or that it outlasted the last call.
    fn end(place: Option<Self>, last: Option<&Call>, name: impl Fn(&Call) -> String) -> String {
        match (place, last) {
            (Some(Self::When(call, did)), _) => format!("was ending when {} {did}", name(call)),
            (Some(Self::During(call)), _) => format!("ended during {}", name(call)),
            (Some(Self::Between(_, Some(call))), _) => format!("ended before {}", name(call)),
            (_, Some(last)) if last.completed.is_some() => {
                format!("was still active when {} {}", name(last), finish(last))
            }
            _ => "was still active at the end of the record".to_owned(),
        }
    }
}

/// When the call ended; never, if the record ends first.
fn end(call: &Call) -> Nanos {
    call.completed.map_or(Nanos::MAX, |stamp| stamp.time)
}

/// How the call ended, in words. One without an answer may take effect later still.
fn finish(call: &Call) -> &'static str {
    match (&call.outcome, call.operation.kind()) {
        (Outcome::Ok(_), OperationKind::Write) => "was acknowledged",
        (Outcome::Ok(_), _) => "returned",
        (Outcome::Fail(_), _) => "failed",
        (Outcome::Info(_), _) => "was given up",
    }
}

/// What the call did, in a word.
fn deed(call: &Call) -> &'static str {
    match call.operation.kind() {
        OperationKind::Txn | OperationKind::TableTxn => "transaction",
        OperationKind::Custom => "operation",
        kind if !kind.mutates() => "read",
        kind => kind.name(),
    }
}

/// The shortest name that only this one of the calls has: `the read`, `p4's read`,
/// `p4's read k7 → 3`, `p4's read (12.402 s)`.
fn name(call: &Call, calls: &[&Call]) -> String {
    let deed = deed(call);
    let mut alike: Vec<&&Call> = calls.iter().filter(|it| self::deed(it) == deed).collect();
    if alike.len() <= 1 {
        return format!("the {deed}");
    }
    alike.retain(|it| it.process == call.process);
    if alike.len() <= 1 {
        return format!("{}'s {deed}", client(call));
    }
    let whole = whose(call);
    let is_short = whole.chars().count() <= NAME_MAX;
    if is_short && alike.iter().filter(|it| whose(it) == whole).count() <= 1 {
        return whole;
    }
    format!("{}'s {deed} ({})", client(call), seconds(ended(call)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fmt::Write as _;
    use tribunal_results::journal;

    /// Two calls, and faults with their four moments in milliseconds; 0 for one that is not there.
    fn told_of(calls: &str, faults: &[[u64; 4]]) -> Vec<String> {
        let mut events: Vec<(u64, String)> = Vec::new();
        for line in calls.lines() {
            let (time, rest) = line.trim().split_once(' ').unwrap();
            events.push((time.parse().unwrap(), rest.to_owned()));
        }
        for (id, moments) in faults.iter().enumerate() {
            for (time, phase) in moments.iter().zip(["inject", "injected", "heal", "healed"]) {
                let kind = match phase {
                    "inject" | "heal" => "invoke",
                    _ => "info",
                };
                let event = format!(
                    r#""process":"nemesis","type":"{kind}","f":"kill","value":{{"id":{id},"phase":"{phase}","what":"kill n{id}"}}"#
                );
                events.extend((*time > 0).then_some((*time, event)));
            }
        }
        events.sort();
        let mut text = r#"{"format":"tribunal-history","version":2,"nodes":["n0"]}"#.to_owned();
        for (index, (time, event)) in events.iter().enumerate() {
            write!(
                text,
                "\n{{\"index\":{index},\"time\":{time}000000,{event}}}"
            )
            .unwrap();
        }
        let history = journal::read(text.as_bytes()).unwrap().history;
        let calls: Vec<&Call> = history.calls().iter().collect();
        tell(&FaultInterval::all(&history), &calls)
    }

    /// A write from 2.0 s to 2.1 s, and a read from 3.0 s to 3.2 s.
    const CALLS: &str = r#"2000 "process":1,"type":"invoke","f":"write","key":"k","value":5
        2100 "process":1,"type":"ok","f":"write","key":"k","value":5
        3000 "process":2,"type":"invoke","f":"read","key":"k"
        3200 "process":2,"type":"ok","f":"read","key":"k","value":null"#;

    /// What is said of a fault with these moments, after its name and its times.
    fn when(moments: [u64; 4]) -> Option<String> {
        let told = told_of(CALLS, &[moments]).pop()?;
        Some(told.split_once(") ").unwrap().1.to_owned())
    }

    #[test]
    fn a_fault_is_placed_among_the_calls() {
        let told = told_of(CALLS, &[[2200, 2210, 2600, 2611]]);
        let between = "Fault kill n0 (2.200 s to 2.611 s) began after the write was \
                       acknowledged and ended before the read.";
        assert_eq!(told, [between]);
        for (moments, words) in [
            ([1000, 1001, 1980, 1988], "ended 12 ms before the write."),
            (
                [1500, 1501, 3500, 3501],
                "lasted from before the write until after the read.",
            ),
            (
                [1500, 1501, 0, 0],
                "lasted from before the write until after the read.",
            ),
            (
                [2050, 2051, 3100, 3101],
                "began during the write and ended during the read.",
            ),
            ([3050, 3051, 3100, 3101], "began and ended during the read."),
        ] {
            assert_eq!(when(moments).as_deref(), Some(words), "{moments:?}");
        }
    }

    #[test]
    fn what_was_neither_before_nor_after_is_not_said_to_be() {
        let words = "was starting when the write began and was ending when the read \
                     returned.";
        assert_eq!(when([1900, 2050, 3150, 3300]).as_deref(), Some(words));
        // Whether it was in force then, nobody knows.
        for moments in [[3100, 3300, 3400, 3401], [3100, 0, 0, 0]] {
            let words = "was starting when the read returned.";
            assert_eq!(when(moments).as_deref(), Some(words));
        }
    }

    #[test]
    fn a_fault_that_was_over_long_before_or_began_later_is_not_named() {
        assert_eq!(when([500, 501, 900, 999]), None);
        assert_eq!(when([3200, 3201, 3300, 3301]), None);
    }

    #[test]
    fn the_nearest_faults_are_named_and_the_others_counted() {
        let faults = [1200, 1400, 1600, 2500, 3050].map(|at| [at, at + 1, at + 50, at + 60]);
        let told = told_of(CALLS, &faults);
        let names: Vec<&str> = told.iter().filter_map(|fact| fact.get(..13)).collect();
        let named = ["Fault kill n4", "Fault kill n2", "Fault kill n3"];
        assert_eq!(names.get(..3), Some(&named[..]));
        let rest = "2 more faults were active around that time.";
        assert_eq!(told.get(3..), Some(&[rest.to_owned()][..]));
    }

    #[test]
    fn calls_are_named_by_what_tells_them_apart() {
        let calls = r#"1000 "process":1,"type":"invoke","f":"read","key":"k"
            1100 "process":1,"type":"ok","f":"read","key":"k","value":7
            1200 "process":1,"type":"invoke","f":"read","key":"k"
            1300 "process":1,"type":"ok","f":"read","key":"k","value":8
            1400 "process":2,"type":"invoke","f":"read","key":"k"
            1500 "process":2,"type":"info","f":"read","key":"k""#;
        let told = |moments| told_of(calls, &[moments]).remove(0);
        assert!(
            told([1050, 1051, 1150, 1151])
                .ends_with("began during p1's read k → 7 and ended before p1's read k → 8.")
        );
        assert!(told([1350, 1351, 1600, 1601]).ends_with(
            "began after p1's read k → 8 returned and was still active when p2's read was given up."
        ));
        let same = calls.replace("\"value\":8", "\"value\":7");
        let told = told_of(&same, &[[1050, 1051, 1150, 1151]]).remove(0);
        let times = "began during p1's read (1.100 s) and ended before p1's read (1.300 s).";
        assert!(told.ends_with(times), "{told}");
    }

    #[test]
    fn a_fault_without_effect_is_not_named() {
        let text = r#"{"format":"tribunal-history","version":2,"nodes":["n1"]}
{"index":0,"time":1,"process":"nemesis","type":"invoke","f":"kill","value":{"id":0,"phase":"inject"}}
{"index":1,"time":2,"process":"nemesis","type":"info","f":"kill","value":{"id":0,"phase":"healed","bit":false}}
"#;
        let history = journal::read(text.as_bytes()).unwrap().history;
        assert!(FaultInterval::all(&history).is_empty());
    }
}
