//! Draws charts with one value for each run, in chronological order.

use std::sync::Arc;

use tribunal_results::Nanos;
use tribunal_results::report::text::duration;
use tribunal_results::statistics::proof::MeasuredRate;

use super::run_cache::RunOverview;

/// The size of a chart, in pixels.
pub(super) const WIDTH: f64 = 1_100.0;
pub(super) const HEIGHT: f64 = 172.0;
/// The left margin, for the labels of values.
pub(super) const LEFT: f64 = 74.0;
const TOP: f64 = 10.0;
/// The y coordinate of the lowest value, in pixels. The labels with the runs' start times are drawn
/// below it.
pub(super) const BOTTOM: f64 = 146.0;
/// Number of horizontal grid lines, not counting the one at zero.
const TICKS: u32 = 4;
/// Maximum number of time labels below a chart.
const TIME_LABELS_MAX: usize = 5;

#[derive(Debug)]
pub(super) struct Chart {
    pub title: &'static str,
    pub note: &'static str,
    /// Grid lines: position and label.
    pub ticks: Vec<(f64, String)>,
    /// When some of the runs started: position and time.
    pub times: Vec<(f64, String)>,
    pub lines: Vec<ChartSeries>,
    /// Single values, with details of their runs.
    pub dots: Vec<ChartPoint>,
}

impl Chart {
    pub(super) fn is_empty(&self) -> bool {
        self.lines
            .iter()
            .all(|line| line.parts.is_empty() && line.area.is_empty())
    }
}

#[derive(Debug)]
pub(super) struct ChartSeries {
    /// The CSS class.
    pub class: &'static str,
    pub name: String,
    /// The `points` attributes of the SVG polylines. The line is split into several where values
    /// are missing.
    pub parts: Vec<String>,
    /// Points of an SVG polygon; empty for a line.
    pub area: String,
}

#[derive(Debug)]
pub(super) struct ChartPoint {
    pub x: f64,
    pub y: f64,
    pub path: String,
    pub title: String,
}

/// The horizontal position, in pixels, of the run at `run_index` in a chart of `run_count` runs.
fn x_position(run_index: usize, run_count: usize) -> f64 {
    LEFT + (run_index as f64 + 0.5) / run_count.max(1) as f64 * (WIDTH - LEFT)
}

fn y_position(height_fraction: f64) -> f64 {
    BOTTOM - height_fraction.clamp(0.0, 1.0) * (BOTTOM - TOP)
}

/// Builds polylines through values from 0 to 1, with a gap where a value is missing.
fn polylines(values: &[Option<f64>]) -> Vec<String> {
    let runs = values.split(Option::is_none);
    let mut at = 0;
    let mut parts = Vec::new();
    for run in runs {
        let corner = |(n, share): (usize, &Option<f64>)| {
            format!(
                "{:.1},{:.1}",
                x_position(at + n, values.len()),
                y_position(share.unwrap_or(0.0))
            )
        };
        let corners: Vec<String> = run.iter().enumerate().map(corner).collect();
        at += run.len() + 1;
        if !corners.is_empty() {
            parts.push(corners.join(" "));
        }
    }
    parts
}

/// Returns the position and label of each grid line. `label_for` gets the line's number, from 0.
fn grid_lines(label_for: impl Fn(u32) -> String) -> Vec<(f64, String)> {
    let tick = |n| (y_position(f64::from(n) / f64::from(TICKS)), label_for(n));
    (0..=TICKS).map(tick).collect()
}

/// The start times of evenly spaced runs, to the minute.
fn time_labels(runs: &[Arc<RunOverview>]) -> Vec<(f64, String)> {
    let count = runs.len().min(TIME_LABELS_MAX);
    let places = (0..count).map(|n| ((2 * n + 1) * runs.len() - 1) / (2 * count));
    let time = |at: usize| {
        let time = runs.get(at)?.info.started.get(..16)?;
        Some((x_position(at, runs.len()), time.replace('T', " ")))
    };
    places.filter_map(time).collect()
}

/// A chart of one or more series of durations, on a scale from 0.
pub(super) fn duration_chart(
    title: &'static str,
    note: &'static str,
    series: &[(&'static str, Vec<Option<Nanos>>)],
    runs: &[Arc<RunOverview>],
) -> Chart {
    let all = series
        .iter()
        .flat_map(|(_, values)| values.iter().flatten());
    let top = round_up_scale(all.copied().max().unwrap_or(0).max(1));
    let share = |ns: Nanos| ns as f64 / top as f64;
    let mut chart = Chart {
        title,
        note,
        ticks: grid_lines(|n| match n {
            0 => "0".into(),
            n => duration((top as f64 / f64::from(TICKS) * f64::from(n)) as Nanos),
        }),
        times: time_labels(runs),
        lines: Vec::new(),
        dots: Vec::new(),
    };
    for (name, values) in series {
        let shares: Vec<Option<f64>> = values.iter().map(|ns| ns.map(share)).collect();
        chart.lines.push(ChartSeries {
            class: name,
            name: (*name).into(),
            parts: polylines(&shares),
            area: String::new(),
        });
        for (at, (value, run)) in values.iter().zip(runs).enumerate() {
            chart.dots.extend(value.map(|ns| ChartPoint {
                x: x_position(at, values.len()),
                y: y_position(share(ns)),
                path: run.id.path(),
                title: format!(
                    "{name} {}: {}, seed {}",
                    duration(ns),
                    run.info.started,
                    run.info.seed
                ),
            }));
        }
    }
    chart
}

/// Rounds up to 2, 4 or 10 times a power of ten.
fn round_up_scale(value: Nanos) -> Nanos {
    let mut power: Nanos = 2;
    while power.saturating_mul(5) < value {
        power = power.saturating_mul(10);
    }
    [1, 2, 5]
        .into_iter()
        .map(|n| power.saturating_mul(n))
        .find(|n| *n >= value)
        .unwrap_or(value)
}

/// Charts the fraction of runs that have some property, as two lines: over all runs so far, with
/// its confidence interval, and over the last `window_size` runs. `hits` says for every run whether
/// it has the property, and is `None` for runs that do not count. Only the runs in `drawn` are
/// plotted.
pub(super) fn rate_chart(
    title: &'static str,
    note: &'static str,
    hits: &[Option<bool>],
    window_size: usize,
    drawn: &[Arc<RunOverview>],
) -> Chart {
    // Prefix sums of hits and trials give the rate of any range of runs by one subtraction.
    let mut sums = vec![(0, 0)];
    sums.extend(hits.iter().scan((0, 0), |(sum, trials), hit| {
        *sum += u64::from(*hit == Some(true));
        *trials += u64::from(hit.is_some());
        Some((*sum, *trials))
    }));
    let rate = |from: usize, to: usize| {
        let (before, after) = (sums.get(from)?, sums.get(to)?);
        let trials = after.1 - before.1;
        (trials > 0).then(|| MeasuredRate::of(after.0 - before.0, trials))
    };
    let ends = hits.len().saturating_sub(drawn.len()) + 1..=hits.len();
    let all: Vec<Option<MeasuredRate>> = ends.clone().map(|end| rate(0, end)).collect();
    let lately = ends.map(|end| rate(end.saturating_sub(window_size), end));
    let lately: Vec<Option<MeasuredRate>> = lately.collect();
    let line = |class, name, rates: &[Option<MeasuredRate>]| ChartSeries {
        class,
        name,
        parts: polylines(&extract_fractions(rates, MeasuredRate::share)),
        area: String::new(),
    };
    Chart {
        title,
        note,
        ticks: grid_lines(|n| format!("{} %", n * 100 / TICKS)),
        times: time_labels(drawn),
        lines: vec![
            ChartSeries {
                class: "interval",
                name: "95 % interval".into(),
                parts: Vec::new(),
                area: interval_polygon(&all),
            },
            line("rate", "all runs so far".into(), &all),
            line("lately", format!("last {window_size} runs"), &lately),
        ],
        dots: Vec::new(),
    }
}

fn extract_fractions(
    rates: &[Option<MeasuredRate>],
    value: impl Fn(&MeasuredRate) -> f64,
) -> Vec<Option<f64>> {
    rates.iter().map(|rate| rate.as_ref().map(&value)).collect()
}

/// Returns the points of the SVG polygon that shows the confidence intervals as a band. The band
/// has no gaps, since the rate is cumulative.
fn interval_polygon(rates: &[Option<MeasuredRate>]) -> String {
    let [low, high] = [
        |rate: &MeasuredRate| rate.low,
        |rate: &MeasuredRate| rate.high,
    ]
    .map(|end| polylines(&extract_fractions(rates, end)).join(" "));
    // The polygon follows the upper bound to the right, and the lower bound back.
    let back: Vec<&str> = low.rsplit(' ').collect();
    format!("{high} {}", back.join(" ")).trim().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scales_end_at_round_values() {
        assert_eq!(
            [1, 2, 3, 11, 4_000_001, 10_000].map(round_up_scale),
            [2, 2, 4, 20, 10_000_000, 10_000]
        );
    }

    #[test]
    fn a_line_breaks_where_there_is_no_value() {
        let values = [Some(0.0), Some(1.0), None, Some(0.5)];
        let drawn = polylines(&values);
        assert_eq!(drawn.len(), 2);
        assert_eq!(drawn[0].split(' ').count(), 2);
        assert_eq!(drawn[1], format!("{:.1},78.0", x_position(3, 4)));
    }

    #[test]
    fn the_latest_rate_is_that_of_the_last_runs() {
        let drawn = [(); 3].map(|()| Arc::default());
        let hits = [Some(true), Some(true), None, Some(false), Some(false)];
        let chart = rate_chart("", "", &hits, 2, &drawn);
        let heights = |class: &str| -> Vec<f64> {
            let line = chart.lines.iter().find(|line| line.class == class);
            let corners = line.unwrap().parts[0].split(' ');
            let height = |corner: &str| corner.split(',').nth(1).unwrap().parse().unwrap();
            corners.map(height).collect()
        };
        assert_eq!(heights("lately"), [1.0, 0.0, 0.0].map(y_position));
        assert_eq!(heights("rate")[2], y_position(0.5));
    }

    #[test]
    fn the_times_of_some_runs_are_written_with_room_for_each() {
        let run_at = |started: String| {
            let mut run = RunOverview::default();
            run.info.started = started;
            Arc::new(run)
        };
        let run = |n: usize| run_at(format!("2026-12-{n:02}T10:11:12.000Z"));
        for count in 1..30 {
            let runs: Vec<_> = (0..count).map(run).collect();
            let written = time_labels(&runs);
            assert_eq!(written.len(), count.min(TIME_LABELS_MAX));
            let last = written.last().unwrap();
            assert!(last.0 + 50.0 < WIDTH, "{count}: {last:?}");
            assert!(
                written.windows(2).all(|two| two[1].0 - two[0].0 > 100.0),
                "{written:?}"
            );
        }
        assert_eq!(time_labels(&[run(3)])[0].1, "2026-12-03 10:11");
        assert!(time_labels(&[run_at("ä".into())]).is_empty());
    }
}
