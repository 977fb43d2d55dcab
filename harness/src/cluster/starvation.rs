//! Measures how long nodes waited for a CPU.
//!
//! Linux counts for each thread how long it ran, and how long it was ready to run but had to wait
//! (`/proc/PID/task/TID/schedstat`). A node is starved while some of its threads wait and none
//! runs. A node that keeps one CPU busy is not starved, even if it could use more. Threads that
//! exit between two measurements are missed.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Weak};

use tribunal_results::{Nanos, NodeId};

use super::{Cluster, procfs};

/// How much earlier idle time of a node can still be counted as starvation. The kernel reports a
/// thread's wait for a CPU only when the thread runs again, so the report may come after the idle
/// time was measured.
const IDLE_WINDOW: Nanos = 2_000_000_000;

#[derive(Debug)]
pub struct StarvationTracker {
    cluster: Weak<Cluster>,
    nodes: BTreeMap<NodeId, NodeCpuTime>,
    measured_at: Nanos,
}

#[derive(Debug, Default)]
struct NodeCpuTime {
    /// How long each thread had run and waited at the last measurement.
    threads: HashMap<u32, (Nanos, Nanos)>,
    /// Recent time in which the node did not run, and which is not yet counted as starvation.
    idle: Nanos,
}

impl NodeCpuTime {
    /// Returns how long the node was starved in the time `elapsed` since the last measurement.
    fn measure_starvation(
        &mut self,
        current: HashMap<u32, (Nanos, Nanos)>,
        elapsed: Nanos,
    ) -> Nanos {
        let (mut ran, mut waited) = (0, 0);
        for (thread, (run, wait)) in &current {
            let before = self.threads.get(thread).copied();
            // If a counter has decreased, the thread id has been reused by a new thread.
            let before = before.filter(|before| before.0 <= *run && before.1 <= *wait);
            let before = before.unwrap_or_default();
            ran += run - before.0;
            waited += wait - before.1;
        }
        self.threads = current;
        // The waits of several threads may overlap, so their sum is capped at the time in which no
        // thread of the node ran.
        self.idle = (self.idle + elapsed.saturating_sub(ran)).min(IDLE_WINDOW.max(elapsed));
        let starved = waited.min(self.idle);
        self.idle -= starved;
        starved
    }
}

impl StarvationTracker {
    pub fn of(cluster: &Arc<Cluster>, now: Nanos) -> Self {
        let mut tracker = Self {
            cluster: Arc::downgrade(cluster),
            nodes: BTreeMap::new(),
            measured_at: now,
        };
        tracker.measure(now);
        tracker
    }

    /// The longest time for which any node was starved since the last measurement.
    pub fn measure(&mut self, now: Nanos) -> Nanos {
        let Some(cluster) = self.cluster.upgrade() else {
            return 0;
        };
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.measured_at, now));
        let processes = procfs::ProcessSnapshot::capture();
        let starved = cluster.nodes.iter().filter_map(|node| {
            let group = node.status.borrow().pid?;
            let family = processes.node_members(group).into_iter();
            let threads = family.flat_map(procfs::thread_cpu_times).collect();
            let cpu_time = self.nodes.entry(node.id().clone()).or_default();
            Some(cpu_time.measure_starvation(threads, elapsed))
        });
        starved.max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Nanos = 1_000_000;

    #[test]
    fn a_node_is_starved_only_while_none_of_its_threads_runs() {
        let measure = |cpu_time: &mut NodeCpuTime, threads: &[(u32, Nanos, Nanos)]| {
            let threads = threads
                .iter()
                .map(|(id, run, wait)| (*id, (run * MS, wait * MS)));
            cpu_time.measure_starvation(threads.collect(), 500 * MS) / MS
        };
        let mut cpu_time = NodeCpuTime::default();
        assert_eq!(measure(&mut cpu_time, &[(1, 100, 400)]), 400);
        assert_eq!(measure(&mut cpu_time, &[(1, 100, 400)]), 0, "it slept");
        let busy = [(1, 600, 400), (2, 300, 200), (3, 100, 400)];
        assert_eq!(
            measure(&mut cpu_time, &busy),
            500,
            "it may have waited before"
        );
        let busy = [(1, 1_100, 400), (2, 600, 400), (3, 200, 800)];
        assert_eq!(measure(&mut cpu_time, &busy), 0, "one thread always ran");
        // The same number, another thread.
        assert_eq!(measure(&mut cpu_time, &[(1, 50, 450)]), 450);
    }

    /// Whatever else this machine does: a process that never sleeps has run or has been starved.
    #[test]
    fn a_process_that_spins_runs_or_is_starved_and_one_that_sleeps_does_neither() {
        use std::os::unix::process::CommandExt as _;
        use std::time::{Duration, Instant};

        let start = |script: &str| {
            let mut command = std::process::Command::new("sh");
            command
                .args(["-c", script])
                .process_group(0)
                .spawn()
                .unwrap()
        };
        let mut spinning = start("while :; do :; done");
        let mut sleeping = start("exec sleep 1000");
        let times = |group: u32| -> HashMap<u32, (Nanos, Nanos)> {
            let family = procfs::node_members(group).into_iter();
            family.flat_map(procfs::thread_cpu_times).collect()
        };
        let mut cpu_times = [NodeCpuTime::default(), NodeCpuTime::default()];
        let groups = [spinning.id(), sleeping.id()];
        // Wait until both have run.
        let ran = |group| times(group).values().map(|(run, _)| *run).sum::<Nanos>();
        while groups.iter().any(|group| ran(*group) == 0) {
            std::thread::yield_now();
        }
        for (cpu_time, group) in cpu_times.iter_mut().zip(groups) {
            cpu_time.measure_starvation(times(group), 0);
        }
        #[expect(
            clippy::disallowed_methods,
            reason = "a test may read the real clock, since it records no history"
        )]
        let (from, before) = (Instant::now(), ran(groups[0]));
        while ran(groups[0]) < before + 200 * MS {
            std::thread::yield_now();
        }
        let elapsed = from.elapsed();
        let nanos = u64::try_from(elapsed.as_nanos()).unwrap();
        let [busy, idle] = &mut cpu_times;
        let starved = busy.measure_starvation(times(groups[0]), nanos);
        let slept = idle.measure_starvation(times(groups[1]), nanos);
        for child in [&mut spinning, &mut sleeping] {
            child.kill().unwrap();
            child.wait().unwrap();
        }
        let known = Duration::from_nanos(starved + ran_since(busy, before));
        assert!(known * 10 > elapsed * 7, "{known:?} of {elapsed:?}");
        assert!(slept * 10 < nanos, "{slept} of {nanos}");
    }

    fn ran_since(cpu_time: &NodeCpuTime, before: Nanos) -> Nanos {
        cpu_time
            .threads
            .values()
            .map(|(run, _)| *run)
            .sum::<Nanos>()
            - before
    }
}
