//! Splits a campaign into shards, one for each machine.

use std::path::Path;
use std::str::FromStr;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};

use crate::program::paths::write_atomically;

/// The part of a campaign that one machine runs. For example, shard `2/4` (`index` 2, `of` 4) has
/// every fourth run, starting with the second. The split is deterministic, and no run is in two
/// shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shard {
    index: u64,
    of: u64,
}

impl Shard {
    /// The only shard of a campaign on one machine.
    pub(crate) const WHOLE: Self = Self { index: 1, of: 1 };

    pub(crate) const fn is_first(self) -> bool {
        self.index == 1
    }

    /// Selects the runs that belong to this shard.
    pub(crate) fn of<T>(self, runs: impl Iterator<Item = T>) -> impl Iterator<Item = T> {
        let (first, step) = (self.index - 1, self.of);
        let first = usize::try_from(first).unwrap_or(usize::MAX);
        runs.skip(first)
            .step_by(usize::try_from(step).unwrap_or(usize::MAX))
    }

    /// Returns how many of `total` runs belong to this shard.
    pub(crate) const fn share_of(self, total: u64) -> u64 {
        // The number of positions `index`, `index + of`, … that do not exceed `total`.
        (total + self.of - self.index) / self.of
    }
}

/// Stored next to the runs of a shard, so that `report merge` notices a missing shard.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ShardManifest {
    pub suite: String,
    pub index: u64,
    pub of: u64,
    pub ended: bool,
}

impl ShardManifest {
    const STEM: &'static str = "tribunal-shard-";

    /// Creates the manifest of a shard that is starting; `None` if the campaign is not sharded.
    pub(crate) fn begin(shard: Shard, suite: &str) -> Option<Self> {
        (shard != Shard::WHOLE).then(|| Self {
            suite: suite.to_owned(),
            index: shard.index,
            of: shard.of,
            ended: false,
        })
    }

    pub(crate) fn write(&self, out: &Path) -> anyhow::Result<()> {
        let name = format!("{}{}-of-{}.json", Self::STEM, self.index, self.of);
        let path = out.join(name);
        let json = serde_json::to_vec_pretty(self)?;
        write_atomically(&path, json).with_context(|| format!("cannot write {}", path.display()))
    }

    /// Whether the path has the file name of a manifest.
    pub(crate) fn is_file(path: &Path) -> bool {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with(Self::STEM) && name.ends_with(".json")
    }

    /// Describes which shards are missing or incomplete.
    pub(crate) fn missing(manifests: &[Self]) -> Vec<String> {
        let of = manifests.iter().map(|part| part.of).max().unwrap_or(0);
        let state = |index| {
            let mut matching = manifests.iter().filter(|part| part.index == index);
            match (matching.next(), matching.all(|part| part.ended)) {
                (None, _) => Some(format!("shard {index}/{of} is missing")),
                (Some(first), rest) if !(first.ended && rest) => {
                    Some(format!("shard {index}/{of} did not finish"))
                }
                _ => None,
            }
        };
        let mut missing: Vec<String> = (1..=of).filter_map(state).collect();
        if manifests.iter().any(|part| part.of != of) {
            missing
                .push("the shards belong to different campaigns: their shard counts differ".into());
        }
        missing
    }
}

impl Default for Shard {
    fn default() -> Self {
        Self::WHOLE
    }
}

impl FromStr for Shard {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let error = || format!("{text:?} is not a valid shard; write INDEX/COUNT, such as 2/4");
        let (index, of) = text.split_once('/').ok_or_else(error)?;
        let number = |part: &str| part.trim().parse::<u32>().map(u64::from);
        let shard = Self {
            index: number(index).map_err(|_| error())?,
            of: number(of).map_err(|_| error())?,
        };
        let valid = shard.index >= 1 && shard.index <= shard.of;
        valid.then_some(shard).ok_or_else(error)
    }
}

impl std::fmt::Display for Shard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.index, self.of)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_cover_everything_once() {
        for (of, total) in [(1, 7), (3, 7), (4, 3), (5, 100)] {
            let mut all = Vec::new();
            for index in 1..=of {
                let shard: Shard = format!("{index}/{of}").parse().unwrap();
                let part: Vec<u64> = shard.of(0..total).collect();
                assert_eq!(
                    part.len() as u64,
                    shard.share_of(total),
                    "{shard} of {total}"
                );
                all.extend(part);
            }
            all.sort_unstable();
            assert_eq!(
                all,
                (0..total).collect::<Vec<_>>(),
                "{of} shards of {total}"
            );
        }
    }

    #[test]
    fn missing_and_unfinished_shards_are_reported() {
        let part = |index, of, ended| ShardManifest {
            suite: "s".into(),
            index,
            of,
            ended,
        };
        assert!(ShardManifest::missing(&[]).is_empty());
        assert!(ShardManifest::missing(&[part(2, 2, true), part(1, 2, true)]).is_empty());
        let missing = ShardManifest::missing(&[part(1, 3, true), part(3, 3, false)]);
        assert_eq!(
            missing,
            ["shard 2/3 is missing", "shard 3/3 did not finish"]
        );
        assert_eq!(
            ShardManifest::missing(&[part(1, 2, true), part(1, 1, true)]).len(),
            2
        );
    }

    #[test]
    fn invalid_shards_are_rejected() {
        for text in ["", "1", "0/4", "5/4", "1/0", "a/b", "1/2/3", "-1/2"] {
            assert!(text.parse::<Shard>().is_err(), "{text}");
        }
    }
}
