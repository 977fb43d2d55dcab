//! The option `stall_share`: critical sections that last from a fraction of the lease to beyond it.
//!
//! A holder may first renew or re-enter, at a random point of its lease. After the stall, it writes,
//! may renew, and releases, mostly just after the next holder's first write. A holder of permits only
//! releases late. To keep the load going, at most half of the clients stall at once. If the lease is
//! longer than half of the run, or there is none, a lock's holder stalls for less than half a second.

use rand::RngExt as _;
use rand_pcg::Pcg64Mcg;
use serde_json::Value as Json;

/// Draws the length of a stall, in leases. Two in three outlast the lease; the rest are log-uniform.
pub(super) fn draw_stall_leases(rng: &mut Pcg64Mcg) -> f64 {
    if rng.random_ratio(2, 3) {
        rng.random_range(1.05..1.3)
    } else {
        0.03_f64.powf(rng.random())
    }
}

/// Whether a suite with these options leaves it open how long clients hold, and whether leases expire.
pub(super) fn can_vary_stalls(stated: &Json) -> bool {
    stated["hold"].is_null() && stated["abandon_share"].as_f64() != Some(0.0)
}
