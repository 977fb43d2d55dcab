//! The processor time and the memory that are left to this process, within the limits of its container.

use std::path::{Path, PathBuf};
use std::time::Duration;

use nix::sched::{CpuSet, sched_getaffinity};
use nix::unistd::Pid;
use procfs_core::{ExplicitSystemInfo, FromRead as _, FromReadSI as _, KernelStats, Meminfo};
use tokio::time::Instant;

/// The unit of `/proc/stat`.
const TICK: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, Debug)]
pub(super) struct MachineSample {
    time: Instant,
    /// The idle time of the processors that this process may use.
    idle: Duration,
    /// The tightest CPU quota, in processors, and the time that its group has used.
    quota: Option<(f64, Duration)>,
    /// In bytes.
    pub(super) free_memory: u64,
}

impl MachineSample {
    pub(super) fn take() -> Option<Self> {
        // The times of processors do not depend on these values.
        let system = ExplicitSystemInfo {
            boot_time_secs: 0,
            ticks_per_second: 100,
            page_size: 4096,
            is_little_endian: true,
        };
        let times = KernelStats::from_file("/proc/stat", &system).ok()?.cpu_time;
        let allowed = sched_getaffinity(Pid::from_raw(0)).ok()?;
        // Offline processors have no line, which shifts the numbers of the others.
        let has_all = (0..CpuSet::count())
            .filter(|it| allowed.is_set(*it) == Ok(true))
            .count()
            >= times.len();
        let own = times
            .iter()
            .enumerate()
            .filter(|it| has_all || allowed.is_set(it.0) == Ok(true));
        let membership = std::fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let groups = list_groups(Path::new("/sys/fs/cgroup"), &membership);
        let available = Meminfo::from_file("/proc/meminfo").ok()?.mem_available?;
        Some(Self {
            time: Instant::now(),
            idle: own.map(|(_, time)| TICK.mul_f64(time.idle as f64)).sum(),
            quota: groups
                .iter()
                .filter_map(|it| read_quota(it))
                .min_by(|a, b| a.0.total_cmp(&b.0)),
            free_memory: groups
                .iter()
                .filter_map(|it| read_free_memory(it))
                .fold(available, u64::min),
        })
    }

    /// How many processors were idle on average since an earlier sample.
    pub(super) fn idle_processors(&self, before: &Self) -> f64 {
        let rate = |new: Duration, old| {
            new.saturating_sub(old)
                .div_duration_f64((self.time - before.time).max(TICK))
        };
        let unused = self
            .quota
            .zip(before.quota)
            .map(|(new, old)| new.0 - rate(new.1, old.1));
        rate(self.idle, before.idle).min(unused.unwrap_or(f64::MAX))
    }
}

/// The folders of this process's control groups and their ancestors, in both versions. A container may
/// have only the topmost.
fn list_groups(root: &Path, membership: &str) -> Vec<PathBuf> {
    let entries = membership
        .lines()
        .filter_map(|line| line.split_once(':')?.1.split_once(":/"));
    let folders = entries.flat_map(|(controllers, path)| {
        Path::new(path)
            .ancestors()
            .map(move |it| root.join(controllers).join(it))
    });
    folders.collect()
}

/// The number after the word `key`, or else the first word of the file.
fn read_number(group: &Path, file: &str, key: Option<&str>) -> Option<u64> {
    let text = std::fs::read_to_string(group.join(file)).ok()?;
    let mut words = text.split_whitespace();
    if let Some(key) = key {
        words.find(|word| *word == key)?;
    }
    words.next()?.parse().ok()
}

fn read_quota(group: &Path) -> Option<(f64, Duration)> {
    let read = |file| read_number(group, file, None);
    // Version 1 may mount the two controllers apart.
    let accounting = format!("{}/", group.display()).replacen("/cpu/", "/cpuacct/", 1);
    let (quota, period, used) = match read("cpu.max") {
        Some(quota) => (
            quota,
            read_number(group, "cpu.max", Some(&quota.to_string()))?,
            read_number(group, "cpu.stat", Some("usage_usec")),
        ),
        None => (
            read("cpu.cfs_quota_us")?,
            read("cpu.cfs_period_us")?,
            read_number(Path::new(&accounting), "cpuacct.usage", None).map(|it| it / 1000),
        ),
    };
    // A quota whose use is unknown counts as used up.
    Some(used.map_or((0.0, Duration::ZERO), |it| {
        (quota as f64 / period as f64, Duration::from_micros(it))
    }))
}

/// The kernel drops inactive pages of files before it kills a process.
fn read_free_memory(group: &Path) -> Option<u64> {
    let versions = [
        ["memory.high", "memory.current", "inactive_file"],
        ["memory.max", "memory.current", "inactive_file"],
        [
            "memory.limit_in_bytes",
            "memory.usage_in_bytes",
            "total_inactive_file",
        ],
    ];
    let rests = versions.into_iter().filter_map(|[limit, used, cache]| {
        let (limit, used) = (
            read_number(group, limit, None)?,
            read_number(group, used, None)?,
        );
        let cache = read_number(group, "memory.stat", Some(cache)).unwrap_or_default();
        Some(limit.saturating_sub(used.saturating_sub(cache)))
    });
    rests.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limits_of_a_container_are_found_in_both_versions_of_control_groups() {
        for (membership, files) in [
            (
                "0::/pod/job",
                "pod/cpu.max=150000 100000;pod/cpu.stat=usage_usec 7\nuser_usec 1;pod/job/cpu.max=max 100000;\
              pod/job/memory.max=max;pod/memory.max=100;pod/memory.current=90;pod/memory.stat=anon 3\ninactive_file 20",
            ),
            (
                "2:cpu,cpuacct:/docker/1\n1:memory:/docker/1",
                "cpu,cpuacct/cpu.cfs_quota_us=150000;\
              cpu,cpuacct/cpu.cfs_period_us=100000;cpu,cpuacct/cpuacct.usage=7000;memory/memory.limit_in_bytes=100;\
              memory/memory.usage_in_bytes=70",
            ),
        ] {
            let root = tempfile::tempdir().unwrap();
            for (file, text) in files.split(';').filter_map(|it| it.split_once('=')) {
                let path = root.path().join(file);
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, text).unwrap();
            }
            let groups = list_groups(root.path(), membership);
            assert_eq!(
                groups.iter().find_map(|it| read_quota(it)),
                Some((1.5, Duration::from_micros(7)))
            );
            assert_eq!(groups.iter().find_map(|it| read_free_memory(it)), Some(30));
        }
    }

    #[test]
    fn idle_processors_beyond_the_quota_do_not_count() {
        let mut before = MachineSample::take().unwrap();
        before.quota = Some((2.0, Duration::ZERO));
        let after = MachineSample {
            time: before.time + Duration::from_secs(2),
            idle: before.idle + Duration::from_secs(60),
            quota: Some((2.0, Duration::from_secs(3))),
            ..before
        };
        assert_eq!(after.idle_processors(&before), 0.5);
    }
}
