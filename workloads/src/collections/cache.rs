//! Reads, writes and deletes cache entries, and inspects the cache's nodes.
//!
//! A few keys are in constant use, so that entries are replaced, expire and are evicted. Every
//! value is written once. Occasionally a client sends `inspect` for a key, which reports the node
//! that owns the key and how full that node is. At the end, keys are written once more and read.

use rand::RngExt;
use rand_pcg::Pcg64Mcg;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value as Json, json};
use tribunal_results::options::OptionError;
use tribunal_results::{Operation, OperationKind, Scalar};

use crate::generator::{EachThread, FromFn, Seed, Sequence, Stagger};
use crate::option_checks::check_in_range;
use crate::shape::KeySkew;
use crate::workload::{
    LoadContext, ObjectNames, TypedWorkload, Variation, VariationContext, WorkloadContext,
    WorkloadGenerators, WorkloadOptions, retry_until_ok,
};

/// The number of distinct keys whose owner is queried. Many keys are needed, because ownership bugs
/// tend to affect only the few keys near the boundaries of a hash ring.
const KEYS_INSPECTED: u64 = 2_000;
/// Maximum padding of a value, in characters.
const PADDING_MAX: usize = 60;

#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Options {
    /// The number of keys in use.
    keys: u64,
    /// Makes some keys busier than others: the nth has the weight `1/n^skew`.
    skew: KeySkew,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            keys: 40,
            skew: KeySkew::default(),
        }
    }
}

impl WorkloadOptions for Options {
    fn check(&self, _: &WorkloadContext) -> Result<(), OptionError> {
        check_in_range("keys", self.keys, 1..=10_000)
    }

    fn variations(&self, _: &Json, _: &VariationContext) -> Vec<Variation> {
        vec![vec![
            json!({ "keys": 2 }),
            json!({ "keys": 2_000, "skew": 1.3 }),
        ]]
    }
}

/// The cache workload.
pub struct CacheWorkload;

impl TypedWorkload for CacheWorkload {
    type Options = Options;

    const NAME: &'static str = "cache";
    const ABOUT: &'static str =
        "reads, writes and deletes of a cache, plus queries for key ownership and capacity";
    const NEEDS: &'static [OperationKind] = &[
        OperationKind::Read,
        OperationKind::Write,
        OperationKind::Custom,
    ];
    const CHECKERS: &'static [&'static str] = &["cache"];

    fn program(options: Options, context: &LoadContext<'_>) -> WorkloadGenerators {
        let keys = options.keys;
        let seed = Seed::new(context.seed).named("cache");
        let names = context.object_names().clone();
        let main = FromFn::new(seed, move |rng: &mut Pcg64Mcg, turn| {
            Some(draw_operation(rng, turn, &options, &names))
        });
        let main = Stagger::new(seed.named("rate"), context.rate, main);
        let finale = EachThread::new(context.clients, |thread| {
            let key = || key_name(thread as u64 % keys, context.object_names());
            let value = format!("last{thread}").into();
            let write = Operation::Write { key: key(), value };
            let read = Operation::Read { key: key() };
            Box::new(Sequence::new(vec![
                retry_until_ok(write),
                retry_until_ok(read),
            ]))
        });
        context.with_time_limits(main, finale)
    }
}

fn key_name(key_index: u64, names: &ObjectNames) -> Scalar {
    names.name(format_args!("k{key_index}"))
}

fn draw_operation(
    rng: &mut Pcg64Mcg,
    turn: u64,
    options: &Options,
    names: &ObjectNames,
) -> Operation {
    let skewed = options.skew.draw_if_skewed(options.keys, rng);
    let key = key_name(
        skewed.unwrap_or_else(|| rng.random_range(0..options.keys)),
        names,
    );
    // 50 % reads, 30 % writes, 10 % deletes, 10 % inspections.
    match rng.random_range(0..20) {
        0..10 => Operation::Read { key },
        10..16 => {
            let padding = "x".repeat(rng.random_range(0..PADDING_MAX));
            let value = format!("v{turn}{padding}").into();
            Operation::Write { key, value }
        }
        16..18 => custom_operation("delete", &key),
        _ => {
            let inspected = rng.random_range(0..KEYS_INSPECTED);
            custom_operation("inspect", &key_name(inspected, names))
        }
    }
}

fn custom_operation(name: &str, key: &Scalar) -> Operation {
    Operation::custom(name, json!({ "key": key }))
}
