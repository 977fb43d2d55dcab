//! A queue of delayed items, and a timer of sub-millisecond resolution that wakes tasks.
//!
//! The runtime's own timer ticks in whole milliseconds. This one is a thread that waits on a
//! condition variable until the earliest instant; the kernel ends such a wait within its timer
//! slack (50 µs unless set otherwise), and no core spins.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::sync::{Arc, Condvar, Mutex, PoisonError, Weak};

use tokio::sync::Notify;
use tokio::time::Instant;

use crate::locked;

/// Items in the order in which they are due; at the same time, in the order of addition.
#[derive(Debug)]
pub(crate) struct DelayQueue<T> {
    /// By time and number of addition.
    items: BTreeMap<(Instant, u64), T>,
    added: u64,
}

impl<T> Default for DelayQueue<T> {
    fn default() -> Self {
        Self {
            items: BTreeMap::new(),
            added: 0,
        }
    }
}

impl<T> DelayQueue<T> {
    pub(crate) fn push(&mut self, due: Instant, item: T) {
        self.items.insert((due, self.added), item);
        self.added += 1;
    }

    pub(crate) fn next(&self) -> Option<Instant> {
        self.items.first_key_value().map(|((due, _), _)| *due)
    }

    pub(crate) fn pop(&mut self, now: Instant) -> Option<T> {
        self.next().filter(|due| *due <= now)?;
        self.items.pop_first().map(|(_, item)| item)
    }

    /// Makes the items that match `hit` due now, in the order of their addition.
    #[cfg(target_os = "linux")]
    pub(crate) fn make_due(&mut self, now: Instant, hit: impl Fn(&T) -> bool) {
        let items = std::mem::take(&mut self.items).into_iter();
        let hastened = items.map(|((due, number), item)| {
            let due = if hit(&item) { due.min(now) } else { due };
            ((due, number), item)
        });
        self.items = hastened.collect();
    }
}

/// A timer thread, which ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Timer {
    shared: Arc<SharedTimerState>,
}

#[derive(Debug, Default)]
struct SharedTimerState {
    queue: Mutex<TimerQueue>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct TimerQueue {
    /// Whom to wake. A task that no longer waits is gone.
    tasks: DelayQueue<Weak<Notify>>,
    closed: bool,
}

impl Timer {
    pub(crate) fn start() -> io::Result<Arc<Self>> {
        let shared = Arc::new(SharedTimerState::default());
        let theirs = Arc::clone(&shared);
        std::thread::Builder::new()
            .name("fabric-timer".into())
            .spawn(move || theirs.run())?;
        Ok(Arc::new(Self { shared }))
    }

    fn wake(&self, at: Instant, task: &Arc<Notify>) {
        let mut queue = locked(&self.shared.queue);
        let is_earliest = queue.tasks.next().is_none_or(|first| at < first);
        queue.tasks.push(at, Arc::downgrade(task));
        drop(queue);
        if is_earliest {
            self.shared.changed.notify_one();
        }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        locked(&self.shared.queue).closed = true;
        self.shared.changed.notify_one();
    }
}

impl SharedTimerState {
    fn run(&self) {
        let mut queue = locked(&self.queue);
        while !queue.closed {
            let now = Instant::now();
            if let Some(task) = queue.tasks.pop(now) {
                if let Some(task) = task.upgrade() {
                    task.notify_one();
                }
                continue;
            }
            queue = match queue.tasks.next() {
                None => self.changed.wait(queue),
                Some(first) => self
                    .changed
                    .wait_timeout(queue, first - now)
                    .map(|(queue, _)| queue)
                    .map_err(|e| PoisonError::new(e.into_inner().0)),
            }
            .unwrap_or_else(PoisonError::into_inner);
        }
    }
}

/// The alarm of one task. It registers an instant once, however often it is awaited.
#[derive(Debug)]
pub(crate) struct Alarm {
    timer: Arc<Timer>,
    bell: Arc<Notify>,
    set: Option<Instant>,
}

impl Alarm {
    pub(crate) fn new(timer: &Arc<Timer>) -> Self {
        Self {
            timer: Arc::clone(timer),
            bell: Arc::default(),
            set: None,
        }
    }

    /// Returns at `due` or earlier, so the caller checks again; never without `due`.
    pub(crate) async fn at(&mut self, due: Option<Instant>) {
        let Some(due) = due else {
            return pending().await;
        };
        if self.set != Some(due) {
            self.timer.wake(due, &self.bell);
            self.set = Some(due);
        }
        self.bell.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn an_alarm_never_rings_early_once_and_for_all_and_rarely_late() {
        let timer = Timer::start().unwrap();
        let mut alarm = Alarm::new(&timer);
        let mut late = Vec::new();
        for step in 0..200 {
            let due = Instant::now() + Duration::from_micros(100 + step * 7);
            while Instant::now() < due {
                alarm.at(Some(due)).await;
            }
            late.push(due.elapsed());
        }
        late.sort();
        // The runtime's own timer would be 500 µs late in the middle.
        assert!(
            late[late.len() / 4] < Duration::from_micros(450),
            "{late:?}"
        );
    }

    #[tokio::test]
    async fn a_later_alarm_does_not_keep_an_earlier_one_waiting() {
        let timer = Timer::start().unwrap();
        let (mut far, mut near) = (Alarm::new(&timer), Alarm::new(&timer));
        let start = Instant::now();
        let late = start + Duration::from_secs(600);
        tokio::select! {
            biased;
            () = far.at(Some(late)) => panic!("too early"),
            () = near.at(Some(start + Duration::from_millis(5))) => {}
        }
        assert!(start.elapsed() >= Duration::from_millis(5));
    }

    #[tokio::test]
    async fn the_thread_ends_with_the_timer() {
        let timer = Timer::start().unwrap();
        let shared = Arc::downgrade(&timer.shared);
        drop(timer);
        while shared.strong_count() > 0 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }

    #[test]
    fn what_is_due_comes_in_order_and_the_rest_waits() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut queue = DelayQueue::default();
        for (ms, name) in [(30, "d"), (10, "a"), (20, "b"), (20, "c")] {
            queue.push(at(ms), name);
        }
        assert_eq!(queue.next(), Some(at(10)));
        let due: Vec<_> = std::iter::from_fn(|| queue.pop(at(20))).collect();
        assert_eq!(due, ["a", "b", "c"]);
        assert_eq!(queue.next(), Some(at(30)));
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn what_is_hastened_keeps_its_order() {
        let start = Instant::now();
        let mut queue = DelayQueue::default();
        for (ms, name) in [(30, "x1"), (10, "y"), (40, "x2"), (40, "x3")] {
            queue.push(start + Duration::from_millis(ms), name);
        }
        queue.make_due(start, |name| name.starts_with('x'));
        let due: Vec<_> = std::iter::from_fn(|| queue.pop(start)).collect();
        assert_eq!(due, ["x1", "x2", "x3"]);
        assert!(queue.next().is_some());
    }
}
