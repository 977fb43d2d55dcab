//! Draws a few calls for a terminal: one line per client, and one bar per call.
//!
//! ```text
//! p1 ├─ write x = 1 ─┤├─ write x = 2 ─┤
//! p4                                   ├─ read x → 1 ─┤
//! ```
//!
//! The axis shows the order of all events, not their distances: each call is as wide as its label.

use std::collections::BTreeMap;

use crate::Call;

const CALLS_MAX: usize = 40;

/// Draws the calls as lines of text; `None` if the result is wider than `width`, or there are too
/// many calls.
pub fn draw(calls: &[&Call], width: usize) -> Option<Vec<String>> {
    if calls.len() > CALLS_MAX {
        return None;
    }
    let bars = lay_out_bars(calls);
    let mut lanes: BTreeMap<u64, Vec<&TextBar>> = BTreeMap::new();
    for bar in &bars {
        lanes.entry(bar.process).or_default().push(bar);
    }
    let name = |process: u64| format!("p{process}");
    let name_width = lanes.keys().map(|process| name(*process).len()).max()?;
    let lines = lanes.iter().map(|(process, bars)| {
        let mut line = format!("{:<name_width$} ", name(*process));
        let start = line.chars().count();
        for bar in bars {
            let at = start + bar.from;
            let gap = at.saturating_sub(line.chars().count());
            line.push_str(&" ".repeat(gap));
            line.push_str(&bar.render());
        }
        line
    });
    let lines: Vec<String> = lines.collect();
    let fits = |line: &String| line.chars().count() <= width;
    lines.iter().all(fits).then_some(lines)
}

/// A call with the columns of its invocation and its return.
struct TextBar {
    process: u64,
    from: usize,
    to: usize,
    label: String,
    is_open: bool,
}

impl TextBar {
    fn render(&self) -> String {
        let room = (self.to + 1).saturating_sub(self.from + 2);
        let line = room.saturating_sub(self.label.chars().count() + 2);
        let (left, right) = (line / 2, line - line / 2);
        let end = if self.is_open { "┄" } else { "┤" };
        let (left, right) = ("─".repeat(left), "─".repeat(right));
        format!("├{left} {} {right}{end}", self.label)
    }
}

/// Assigns a column to each event, so that later events are further right and each bar fits its
/// label.
fn lay_out_bars(calls: &[&Call]) -> Vec<TextBar> {
    let mut events: Vec<(u64, usize, bool)> = Vec::new();
    for (position, call) in calls.iter().enumerate() {
        events.push((call.invoked.index, position, false));
        // Calls that never returned extend to the end.
        events.push((call.returned().unwrap_or(u64::MAX), position, true));
    }
    events.sort_unstable();
    let mut bars: Vec<TextBar> = calls
        .iter()
        .map(|call| TextBar {
            process: call.process,
            from: 0,
            to: 0,
            label: call.to_string(),
            is_open: call.completed.is_none(),
        })
        .collect();
    let mut column = 0;
    for (_, position, is_completion) in events {
        let Some(bar) = bars.get_mut(position) else {
            continue;
        };
        if is_completion {
            // Leave room for both ends, and for a dash and a space on each side of the label.
            column = column.max(bar.from + bar.label.chars().count() + 5);
            bar.to = column;
        } else {
            bar.from = column;
        }
        column += 1;
    }
    bars
}

#[cfg(test)]
mod tests {
    use crate::history::journal;

    fn draw_events(events: &str, width: usize) -> Option<Vec<String>> {
        let header = r#"{"format":"tribunal-history","version":1,"nodes":["n1"]}"#;
        let text = format!("{header}\n{events}");
        let read = journal::read(text.as_bytes()).expect("a history");
        super::draw(&read.history.calls().iter().collect::<Vec<_>>(), width)
    }

    const EVENTS: &str = r#"{"index":0,"time":1,"process":1,"node":"n1","type":"invoke","f":"write","key":"x","value":1}
{"index":1,"time":2,"process":2,"node":"n1","type":"invoke","f":"read","key":"x"}
{"index":2,"time":3,"process":1,"node":"n1","type":"ok","f":"write","key":"x","value":1}
{"index":3,"time":4,"process":2,"node":"n1","type":"ok","f":"read","key":"x","value":1}
{"index":4,"time":5,"process":1,"node":"n1","type":"invoke","f":"read","key":"x"}
"#;

    #[test]
    fn concurrent_calls_overlap_in_the_drawing() {
        let lines = draw_events(EVENTS, 100).expect("a drawing");
        let column = |line: usize, symbol: char, position: usize| {
            let mut at = lines[line].chars().enumerate();
            let mut hits = at.by_ref().filter(|(_, c)| *c == symbol);
            hits.nth(position).map(|(at, _)| at).expect("a sign")
        };
        assert_eq!(lines.len(), 2, "{lines:#?}");
        assert!(column(1, '├', 0) > column(0, '├', 0), "{lines:#?}");
        assert!(column(1, '├', 0) < column(0, '┤', 0), "{lines:#?}");
        assert!(column(0, '┤', 0) < column(1, '┤', 0), "{lines:#?}");
        assert!(column(0, '├', 1) > column(1, '┤', 0), "{lines:#?}");
        assert!(lines[0].ends_with('┄'), "{lines:#?}");
    }

    #[test]
    fn too_wide_drawing_is_omitted() {
        assert_eq!(draw_events(EVENTS, 20), None);
    }
}
