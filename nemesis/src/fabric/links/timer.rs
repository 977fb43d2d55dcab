//! A queue of delayed items, and a timer of sub-millisecond resolution that wakes tasks.
//!
//! Tokio's timer ticks in whole milliseconds. This timer is instead a thread that waits on a
//! condition variable until the earliest deadline. The kernel ends such a wait within its timer
//! slack (50 µs by default), so no busy-waiting is needed.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::sync::{Arc, Condvar, Mutex, PoisonError, Weak};

use tokio::sync::Notify;
use tokio::time::Instant;

use crate::lock_mutex;

/// Items ordered by due time, with ties in insertion order.
#[derive(Debug)]
pub(crate) struct DelayQueue<T> {
    /// Keyed by due time and insertion number.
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

    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.items.first_key_value().map(|((due, _), _)| *due)
    }

    pub(crate) fn pop_due(&mut self, now: Instant) -> Option<T> {
        self.next_due().filter(|due| *due <= now)?;
        self.items.pop_first().map(|(_, item)| item)
    }

    /// Makes the items for which `matches` is true due at `now`. They keep their insertion order.
    pub(crate) fn make_due(&mut self, now: Instant, matches: impl Fn(&T) -> bool) {
        let items = std::mem::take(&mut self.items).into_iter();
        let updated = items.map(|((due, number), item)| {
            let due = if matches(&item) { due.min(now) } else { due };
            ((due, number), item)
        });
        self.items = updated.collect();
    }
}

/// The handle of a timer thread. Dropping the handle stops the thread.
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
    /// The tasks to wake. Weak references, because a task may have stopped waiting.
    tasks: DelayQueue<Weak<Notify>>,
    closed: bool,
}

impl Timer {
    pub(crate) fn start() -> io::Result<Arc<Self>> {
        let shared = Arc::new(SharedTimerState::default());
        let thread_state = Arc::clone(&shared);
        std::thread::Builder::new()
            .name("fabric-timer".into())
            .spawn(move || thread_state.run_timer_loop())?;
        Ok(Arc::new(Self { shared }))
    }

    fn schedule_wakeup(&self, at: Instant, task: &Arc<Notify>) {
        let mut queue = lock_mutex(&self.shared.queue);
        let is_earliest = queue.tasks.next_due().is_none_or(|first| at < first);
        queue.tasks.push(at, Arc::downgrade(task));
        drop(queue);
        // The timer thread sleeps until the earliest deadline. It must be woken only if the new
        // deadline is earlier still.
        if is_earliest {
            self.shared.changed.notify_one();
        }
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        lock_mutex(&self.shared.queue).closed = true;
        self.shared.changed.notify_one();
    }
}

impl SharedTimerState {
    fn run_timer_loop(&self) {
        let mut queue = lock_mutex(&self.queue);
        // Every pass rereads the clock and the queue, so spurious wake-ups are harmless.
        while !queue.closed {
            let now = Instant::now();
            if let Some(task) = queue.tasks.pop_due(now) {
                if let Some(task) = task.upgrade() {
                    task.notify_one();
                }
                continue;
            }
            queue = match queue.tasks.next_due() {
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

/// Lets one task sleep until a deadline. Each deadline is registered with the timer only once,
/// however often the task waits for it.
#[derive(Debug)]
pub(crate) struct Alarm {
    timer: Arc<Timer>,
    notify: Arc<Notify>,
    registered: Option<Instant>,
}

impl Alarm {
    pub(crate) fn new(timer: &Arc<Timer>) -> Self {
        Self {
            timer: Arc::clone(timer),
            notify: Arc::default(),
            registered: None,
        }
    }

    /// Waits until `due`, or forever if it is `None`. May return early, so the caller must recheck.
    pub(crate) async fn wait_until(&mut self, due: Option<Instant>) {
        let Some(due) = due else {
            return pending().await;
        };
        // `select!` recreates this future on every pass; do not queue the deadline each time.
        if self.registered != Some(due) {
            self.timer.schedule_wakeup(due, &self.notify);
            self.registered = Some(due);
        }
        self.notify.notified().await;
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn an_alarm_is_rarely_late() {
        let timer = Timer::start().unwrap();
        let mut alarm = Alarm::new(&timer);
        let mut late = Vec::new();
        for step in 0..200 {
            let due = Instant::now() + Duration::from_micros(100 + step * 7);
            while Instant::now() < due {
                alarm.wait_until(Some(due)).await;
            }
            late.push(due.elapsed());
        }
        late.sort();
        // The runtime's own timer would have a median lateness of 500 µs.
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
            () = far.wait_until(Some(late)) => panic!("too early"),
            () = near.wait_until(Some(start + Duration::from_millis(5))) => {}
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
    fn due_items_are_popped_in_order() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut queue = DelayQueue::default();
        for (ms, name) in [(30, "d"), (10, "a"), (20, "b"), (20, "c")] {
            queue.push(at(ms), name);
        }
        assert_eq!(queue.next_due(), Some(at(10)));
        let due: Vec<_> = std::iter::from_fn(|| queue.pop_due(at(20))).collect();
        assert_eq!(due, ["a", "b", "c"]);
        assert_eq!(queue.next_due(), Some(at(30)));
    }

    #[test]
    fn items_made_due_keep_their_order() {
        let start = Instant::now();
        let mut queue = DelayQueue::default();
        for (ms, name) in [(30, "x1"), (10, "y"), (40, "x2"), (40, "x3")] {
            queue.push(start + Duration::from_millis(ms), name);
        }
        queue.make_due(start, |name| name.starts_with('x'));
        let due: Vec<_> = std::iter::from_fn(|| queue.pop_due(start)).collect();
        assert_eq!(due, ["x1", "x2", "x3"]);
        assert!(queue.next_due().is_some());
    }
}
