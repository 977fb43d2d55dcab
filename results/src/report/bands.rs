//! Lays out the faults in the drawing of an anomaly, as bands behind its calls.

use super::RunReport;
use super::scale::{TimeAxis, as_pixels, text_width, truncate_to_width};
use crate::{Call, FaultSpan, Nanos};

/// The height of a band's title, in pixels.
pub(super) const BAND_ROW: f64 = 18.0;
const BANDS_MAX: usize = 8;

pub(super) struct FaultBand {
    pub x: f64,
    pub width: f64,
    pub y: f64,
    pub colour: String,
    pub label: String,
    pub label_x: f64,
}

/// Lays out a band for each fault that was active during the calls, unless it had no effect. Of
/// many faults, those nearest to a call are drawn.
pub(super) fn layout_fault_bands(
    report: &RunReport<'_>,
    calls: &[&Call],
    spans: &[FaultSpan],
    scale: &TimeAxis,
    drawing_width: f64,
) -> Vec<FaultBand> {
    let from = calls.first().map_or(0, |call| call.invoked.time);
    let to = calls
        .iter()
        .map(|call| call.completed.map_or(Nanos::MAX, |s| s.time))
        .max();
    let active = spans.iter().filter(|span| {
        span.skipped.is_none()
            && span.bit != Some(false)
            && span.from <= to.unwrap_or(0)
            && span.to.is_none_or(|end| end >= from)
    });
    let mut active: Vec<&FaultSpan> = active.collect();
    active.sort_by_cached_key(|span| {
        let distances = calls.iter().map(|call| {
            let completed = call.completed.map_or(Nanos::MAX, |stamp| stamp.time);
            let before = call.invoked.time.saturating_sub(span.end());
            before.max(span.from.saturating_sub(completed))
        });
        distances.min()
    });
    active.truncate(BANDS_MAX);
    active.sort_by_key(|span| span.from);
    active
        .into_iter()
        .map(|span| {
            let x = scale.time_to_x(span.from);
            let end = span
                .to
                .map_or(scale.right_edge(), |end| scale.time_to_x(end));
            let label = truncate_to_width(span.description(), drawing_width - 8.0);
            let last = drawing_width - text_width(&label);
            FaultBand {
                label_x: (x + 4.0).min(last).max(4.0),
                x,
                width: (end - x).max(2.0),
                y: 0.0,
                colour: report.fault_colour(&span.fault).to_owned(),
                label,
            }
        })
        .collect()
}

/// Assigns each band to the first row in which its title overlaps no other. Returns the number of
/// rows.
pub(super) fn assign_band_rows(bands: &mut [FaultBand]) -> f64 {
    let mut ends: Vec<f64> = Vec::new();
    for band in bands {
        let row = ends
            .iter()
            .position(|end| *end <= band.x.min(band.label_x))
            .unwrap_or(ends.len());
        if row == ends.len() {
            ends.push(0.0);
        }
        let titled = band.label_x + text_width(&band.label) + 4.0;
        if let Some(end) = ends.get_mut(row) {
            *end = titled.max(band.x + band.width);
        }
        band.y = as_pixels(row) * BAND_ROW;
    }
    as_pixels(ends.len())
}
