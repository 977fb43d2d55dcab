//! A search deletes the runs that pass, so each shard leaves its summary for `report merge`.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use walkdir::WalkDir;

use super::summary::SearchSummary;
use crate::campaign::recorded::{DEPTH_MAX, RecordedRuns};
use crate::campaign::shard::ShardManifest;
use crate::program::paths::write_atomically;
use crate::record;

const STEM: &str = "tribunal-search-";

/// The file of one shard. It is written when the shard starts, and again when it ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SearchShard {
    #[serde(flatten)]
    pub(crate) manifest: ShardManifest,
    #[serde(flatten)]
    pub(crate) summary: SearchSummary,
}

impl SearchShard {
    pub(crate) fn write(&self, out: &Path) -> anyhow::Result<()> {
        let ShardManifest { index, of, .. } = self.manifest;
        let mut path = out.join(format!("{STEM}{index}-of-{of}.json"));
        // The shard of another suite may have the same number.
        if record::read_json(&path).is_ok_and(|it: ShardManifest| it.suite != self.manifest.suite) {
            let suite = const_fnv1a_hash::fnv1a_hash_str_32(&self.manifest.suite);
            path.set_extension(format!("{suite:08x}.json"));
        }
        write_atomically(&path, serde_json::to_vec_pretty(self)?)
            .with_context(|| format!("cannot write {}", path.display()))
    }

    /// Reads the shards in these directories. Copies count once.
    pub(crate) fn find(
        folders: &[PathBuf],
        recorded: &mut RecordedRuns,
    ) -> anyhow::Result<Vec<Self>> {
        let walk = |folder| {
            WalkDir::new(folder)
                .max_depth(DEPTH_MAX + 1)
                .sort_by_file_name()
        };
        let mut shards = Vec::new();
        for file in folders.iter().flat_map(walk) {
            let file = file?;
            let name = file.file_name().to_string_lossy();
            if name.starts_with(STEM) && name.ends_with(".json") {
                let shard = recorded.read_json::<Self>(file.path());
                shards.extend(shard.filter(|it| !shards.contains(it)));
            }
        }
        Ok(shards)
    }
}
