//! Lets one kind of message overtake another, again and again.
//!
//! ```text
//! all links      ├── held, until nodes time out ──┤
//! rare message to a node                             ├───── held ──────┤
//! other messages to that node                        ├───── held ──────────────┤
//! common message to that node                                  ↑ passes  ↑ the node has answered
//! ```
//!
//! All times are multiples of the nodes' *timeout*: how long they go without messages before they send a
//! rare one, such as a request for votes. A system that never does has its common messages overtaken.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand_pcg::Pcg64Mcg;
use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tribunal_results::NodeId;

use super::kinds::{KindLearner, Message, MessageKind};
use super::observer::TrapAction::{ReportDelivered, ReportSent};
use super::observer::{MessageObserver, MessageTrap, TrappedMessage};
use crate::lock_mutex;

/// The range of timeouts that can be measured within the time limit of an injection.
const TIMEOUT: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(5));
/// Stands for the timeout of a system that sends no rare messages.
const ASSUMED_TIMEOUT: Duration = Duration::from_millis(100);
/// How long the first injection waits for any message between nodes.
const FIRST_MESSAGE_WAIT: Duration = Duration::from_secs(1);
const LEARNING_ROUNDS: usize = 4;
/// The number of overtakings that the evidence of one injection lists.
const LISTED_MAX: usize = 8;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct MessagePair {
    held: MessageKind,
    passing: MessageKind,
}

impl fmt::Display for MessagePair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} overtakes {}", self.passing, self.held)
    }
}

#[derive(Clone, Copy, Debug)]
struct Pace {
    timeout: Duration,
    /// How long an outage lasts at least; `None` if outages provoke nothing.
    outage_min: Option<Duration>,
}

/// What one injection has done so far.
#[derive(Debug, Default, Serialize)]
struct OvertakingEvidence {
    /// The messages that waited to be overtaken, and those that were.
    trapped: usize,
    overtaken: usize,
    /// How often the links were held to provoke rare messages.
    outages: usize,
    overtakings: Vec<String>,
}

#[derive(Debug, Default)]
struct OvertakerState {
    pace: Option<Pace>,
    tries: BTreeMap<MessagePair, u32>,
    /// How much more often each kind has failed to come in time than it has passed.
    misses: BTreeMap<MessageKind, u32>,
    evidence: OvertakingEvidence,
    task: Option<JoinHandle<()>>,
}

/// The state of the fault `overtake` in one run.
#[derive(Debug, Default)]
pub(crate) struct Overtaker {
    pub(crate) observer: MessageObserver,
    state: Mutex<OvertakerState>,
    /// Locked while a message waits to be overtaken, for at most two timeouts.
    attempt: tokio::sync::Mutex<()>,
}

impl Overtaker {
    /// Draws one of the least tried pairs of the kinds that are known now, rarely one that is unlikely to work.
    pub(crate) fn draw_pair(&self, rng: &mut Pcg64Mcg) -> Option<MessagePair> {
        let state = lock_mutex(&self.state);
        let provokes = state.pace?.outage_min.is_some();
        let (held, passing) = self.observer.with_learner(|learner| {
            let held = match provokes {
                true => learner.list_rare_kinds(),
                false => learner.list_common_kinds(true),
            };
            (held, learner.list_common_kinds(!provokes))
        });
        let pairs = held.iter().flat_map(|held| {
            let others = passing.iter().filter(move |passing| *passing != held);
            others.map(|passing| MessagePair {
                held: held.clone(),
                passing: passing.clone(),
            })
        });
        let tries = |pair: &MessagePair| {
            state.tries.get(pair).unwrap_or(&0) + state.misses.get(&pair.passing).unwrap_or(&0)
        };
        let fewest = pairs.clone().map(|pair| tries(&pair)).min()?;
        let least_tried = Vec::from_iter(pairs.filter(|pair| tries(pair) == fewest));
        least_tried.choose(rng).cloned()
    }

    /// How long it takes to provoke a rare message, and to overtake it.
    pub(crate) fn round_time(&self) -> Duration {
        lock_mutex(&self.state)
            .pace
            .map_or(Duration::ZERO, |pace| 4 * pace.timeout)
    }

    /// Starts to overtake on these links, until [`stop`](Self::stop). Without a `pair`, later rounds draw one.
    /// The first call of a run returns only when it has measured the timeout, for at most `patience`.
    pub(crate) async fn start(
        self: &Arc<Self>,
        (links, pair): (&[(NodeId, NodeId)], Option<MessagePair>),
        patience: Duration,
        rng: Pcg64Mcg,
    ) -> Result<(), String> {
        let mut rounds = OvertakingRounds {
            overtaker: Arc::clone(self),
            links: Arc::new(links.iter().cloned().collect()),
            rng,
        };
        if lock_mutex(&self.state).pace.is_none() {
            let pace = rounds.measure_pace(patience.min(TIMEOUT.1)).await?;
            lock_mutex(&self.state).pace = Some(pace);
        }
        let mut state = lock_mutex(&self.state);
        let task = tokio::spawn(async move {
            // A pair that the injection does not record could not be replayed, so it first only learns.
            for _ in (0..LEARNING_ROUNDS).filter(|_| pair.is_none()) {
                rounds.run_round(None).await;
            }
            loop {
                let pair = pair
                    .clone()
                    .or_else(|| rounds.overtaker.draw_pair(&mut rounds.rng));
                rounds.run_round(pair).await;
            }
        });
        state.task.replace(task).inspect(JoinHandle::abort);
        Ok(())
    }

    /// Like [`stop`](Self::stop), when the current overtaking is over.
    pub(crate) async fn finish(&self) -> (bool, Json) {
        let _attempt = timeout(TIMEOUT.1, self.attempt.lock()).await;
        self.stop()
    }

    /// Releases all messages. Returns whether any was overtaken since the last call, and the evidence.
    pub(crate) fn stop(&self) -> (bool, Json) {
        let mut state = lock_mutex(&self.state);
        state.task.take().inspect(JoinHandle::abort);
        let evidence = std::mem::take(&mut state.evidence);
        let describe =
            |kinds: Vec<MessageKind>| Vec::from_iter(kinds.iter().map(ToString::to_string));
        let mut proof = json!(evidence);
        proof["timeout_ms"] = json!(state.pace.map(|pace| pace.timeout.as_millis()));
        self.observer.with_learner(|learner| {
            proof["rare_kinds"] = json!(describe(learner.list_rare_kinds()));
            proof["common_kinds"] = json!(describe(learner.list_common_kinds(true)));
        });
        (evidence.overtaken > 0, proof)
    }
}

struct OvertakingRounds {
    overtaker: Arc<Overtaker>,
    links: Arc<BTreeSet<(NodeId, NodeId)>>,
    rng: Pcg64Mcg,
}

impl OvertakingRounds {
    /// Restricts a filter to the links of the injection.
    fn on_links<F: Fn(&Message<'_>, bool) -> bool + Send>(
        &self,
        filter: F,
    ) -> impl Fn(&Message<'_>, bool) -> bool + Send + use<F> {
        let links = Arc::clone(&self.links);
        move |message, is_rare| {
            filter(message, is_rare) && links.contains(&(message.from.clone(), message.to.clone()))
        }
    }

    fn update<R>(&self, change: impl FnOnce(&mut OvertakerState) -> R) -> R {
        change(&mut lock_mutex(&self.overtaker.state))
    }

    async fn measure_pace(&mut self, limit: Duration) -> Result<Pace, String> {
        let observer = &self.overtaker.observer;
        if observer.with_learner(KindLearner::warm_up_end).is_none() {
            let _ = timeout(
                FIRST_MESSAGE_WAIT,
                observer.set_trap(ReportSent, |_, _| true).recv(),
            )
            .await;
        }
        let end = observer.with_learner(KindLearner::warm_up_end);
        sleep_until(end.ok_or("the nodes sent each other no messages over TCP")?).await;
        let measured = self.provoke(Duration::ZERO, limit).await;
        Ok(Pace {
            timeout: measured.unwrap_or(ASSUMED_TIMEOUT),
            outage_min: measured.map(|_| Duration::ZERO),
        })
    }

    /// Cuts the nodes off for at least `min`, and until one sends a rare message. Returns how long that
    /// took, unless it did not happen within `limit`.
    async fn provoke(&mut self, min: Duration, limit: Duration) -> Option<Duration> {
        let (observer, start) = (&self.overtaker.observer, Instant::now());
        let mut rare = observer.set_trap(ReportSent, self.on_links(|_, is_rare| is_rare));
        // A held probe on a quiet link would hide the rare message that follows it on its connection.
        let busy = observer.with_learner(KindLearner::list_busy_links);
        let held = observer.hold(self.on_links(move |message, is_rare| {
            is_rare || busy.contains(&(message.from.clone(), message.to.clone()))
        }));
        self.update(|state| state.evidence.outages += 1);
        let waited = timeout(limit, rare.recv()).await.ok();
        let waited = waited.map(|_| start.elapsed().max(min).max(TIMEOUT.0));
        if let Some(waited) = waited {
            // Further nodes time out meanwhile, and compete with the first.
            sleep_until(start + waited.mul_f64(self.rng.random_range(1.0..1.5))).await;
        }
        self.release(held);
        waited
    }

    /// Delivers held messages in random order.
    fn release(&mut self, mut trap: MessageTrap) {
        trap.close();
        let mut messages = Vec::from_iter(std::iter::from_fn(|| trap.try_recv().ok()));
        messages.shuffle(&mut self.rng);
    }

    /// Returns when the nodes have sent no rare message for as long as their timeout.
    async fn await_calm(&self, pace: Pace) {
        let calm_at = || Some(self.overtaker.observer.last_rare()? + pace.timeout);
        // Nodes that never get calm must still be provoked now and then.
        let limit = Instant::now() + 4 * pace.timeout;
        while let Some(time) = calm_at()
            .map(|time| time.min(limit))
            .filter(|it| *it > Instant::now())
        {
            sleep_until(time).await;
        }
    }

    /// Provokes rare messages, and adapts the pace to the result.
    async fn provoke_and_adapt(&mut self, mut pace: Pace, min: Duration) {
        let limit = (4 * pace.timeout).min(TIMEOUT.1);
        let waited = self.provoke(min.max(pace.timeout * 2 / 3), limit).await;
        let released = Instant::now();
        sleep(pace.timeout / 2).await;
        // An election has replies. Without any, the outage has ended too early, on some other rare message.
        let has_replies = self.overtaker.observer.last_rare() > Some(released);
        let waited = waited.unwrap_or(pace.timeout);
        let min = if has_replies {
            min * 9 / 10
        } else {
            waited * 3 / 2
        };
        // Timeouts are random, and an election that is under way shortens the wait. So the longest counts.
        pace.timeout = waited.clamp(pace.timeout * 9 / 10, TIMEOUT.1);
        pace.outage_min = Some(min.min(TIMEOUT.1));
        self.update(|state| state.pace = Some(pace));
    }

    async fn run_round(&mut self, pair: Option<MessagePair>) {
        let Some(pace) = self.update(|state| state.pace) else {
            return std::future::pending().await;
        };
        let mut provoker = Self {
            overtaker: Arc::clone(&self.overtaker),
            links: Arc::clone(&self.links),
            rng: crate::rng::stream(self.rng.random(), &[]),
        };
        let (is_trapped, has_trapped) = tokio::sync::oneshot::channel::<()>();
        // An outage that has begun runs to its end, but none begins while a message is being overtaken.
        let provoke = async {
            tokio::select! {
                _ = has_trapped => return,
                () = provoker.await_calm(pace) => {}
            }
            match pace.outage_min {
                Some(min) => provoker.provoke_and_adapt(pace, min).await,
                None => sleep(pace.timeout).await,
            }
        };
        let Some(pair) = pair else {
            return provoke.await;
        };
        self.update(|state| *state.tries.entry(pair.clone()).or_default() += 1);
        let kind = pair.held.clone();
        let filter = self.on_links(move |message, _| kind.matches(message));
        let mut trap = self.overtaker.observer.hold(filter);
        let new_senders = self.watch_new_senders(&pair.passing, pace);
        let mut provoke = std::pin::pin!(provoke);
        let held = tokio::select! {
            biased;
            Some(held) = trap.recv() => held,
            () = &mut provoke => return,
        };
        drop(is_trapped);
        let traps = (trap, new_senders);
        tokio::join!(provoke, self.overtake((held, &pair), traps, pace.timeout));
        if pace.outage_min.is_none() {
            sleep(pace.timeout).await;
        }
    }

    /// Reports the messages of a kind whose link has not had one lately. Those bring news, unlike the
    /// heartbeats that a deposed leader still sends. Without rare messages, there is no such difference.
    fn watch_new_senders(&self, kind: &MessageKind, pace: Pace) -> MessageTrap {
        let (kind, latest) = (kind.clone(), Mutex::new(BTreeMap::new()));
        self.overtaker
            .observer
            .set_trap(ReportDelivered, move |message, _| {
                kind.matches(message) && {
                    let link = (message.from.clone(), message.to.clone());
                    let previous = lock_mutex(&latest).insert(link, Instant::now());
                    pace.outage_min.is_none()
                        || previous.is_none_or(|it| it.elapsed() > pace.timeout / 2)
                }
            })
    }

    /// Holds everything on its way to the receiver of `held`, except for the kind that is to pass, and for
    /// streams, in which that kind would be stuck behind a held message.
    async fn overtake(
        &mut self,
        (held, pair): (TrappedMessage, &MessagePair),
        (mut trap, mut new_senders): (MessageTrap, MessageTrap),
        unit: Duration,
    ) {
        let overtaker = Arc::clone(&self.overtaker);
        let _attempt = overtaker.attempt.lock().await;
        let (observer, node) = (&overtaker.observer, held.to.clone());
        let to_node = |is_passing: bool| {
            let (node, kind) = (node.clone(), pair.passing.clone());
            self.on_links(move |message, _| {
                (*message.to == node && kind.matches(message) == is_passing)
                    && (is_passing || !message.is_streamed)
            })
        };
        let (others, mut passing) = (
            observer.hold(to_node(false)),
            observer.set_trap(ReportDelivered, to_node(true)),
        );
        // The same message of another peer may have come at almost the same time.
        trap.close();
        let twins = std::iter::from_fn(|| trap.try_recv().ok());
        let twins = Vec::from_iter(twins.filter(|twin| twin.to == node));
        while new_senders.try_recv().is_ok() {}
        let sender = node.clone();
        let mut answers = observer.set_trap(ReportSent, move |message, is_rare| {
            *message.from == sender && (message.is_reply || !is_rare)
        });
        self.update(|state| state.evidence.trapped += 1);
        let news = async {
            loop {
                tokio::select! {
                    biased;
                    Some(message) = new_senders.recv() => if message.to == node { return message },
                    // It answers an earlier message.
                    _ = answers.recv() => {}
                }
            }
        };
        let passed = timeout(unit, news).await.ok();
        if passed.is_some() {
            let _ = timeout(unit / 2, answers.recv()).await;
        }
        let passed = passed.or_else(|| passing.try_recv().ok());
        self.update(|state| {
            let misses = state.misses.entry(pair.passing.clone()).or_default();
            *misses = misses.saturating_add_signed(if passed.is_some() { -1 } else { 1 });
        });
        let Some(passed) = passed else {
            return self.release(others);
        };
        self.update(|OvertakerState { evidence, .. }| {
            evidence.overtaken += 1;
            let text = format!(
                "at {node}, {} from {} overtook {} from {}",
                pair.passing, passed.from, pair.held, held.from
            );
            evidence
                .overtakings
                .extend((evidence.overtaken <= LISTED_MAX).then_some(text));
        });
        // The node acts on what it has got, before its peers correct it, and before it times out.
        let isolation = self.on_links(move |it, _| *it.from == node || *it.to == node);
        let isolation = observer.hold(isolation);
        drop((held, twins));
        sleep(unit / 2).await;
        self.release(others);
        self.release(isolation);
    }
}
