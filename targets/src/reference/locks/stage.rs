//! Test support: runs text scripts of timed client requests and expected replies against a lock or
//! semaphore coordinator.
//!
//! A line is `<ms> <event> -> <answers>`. The answers include those caused by timers since the
//! previous line, and are written as `c1:token 4`, `c1:ticket 1`, `c1:ok` or `c1:error 22`.
//!
//! | event | what happens |
//! |---|---|
//! | `c1 acquire 1 500` | a client sends a request; the test defines what the numbers mean |
//! | `crash` | the coordinator restarts from its log |
//! | `wait` | only time passes |

use std::collections::BTreeSet;

use crate::node::wire::{Message, MessageBody};
use crate::node::{Input, MILLISECOND, Machine, Nanos, Outbox};

type MakeCoordinator<'a> = &'a dyn Fn() -> Box<dyn Machine>;
/// Creates a client's request from its name in the script and the numbers after it.
type ScriptRequest = fn(&str, &[u64]) -> MessageBody;

/// Runs each script in `scripts` on a new coordinator, and panics if a reply differs from the
/// expected one. Each script starts with `#` and its title.
pub(crate) fn check(make: MakeCoordinator<'_>, build_request: ScriptRequest, scripts: &str) {
    for script in scripts.split('#').skip(1) {
        let mut coordinator = ScriptedCoordinator {
            make,
            machine: make(),
            log: Vec::new(),
            timers: BTreeSet::new(),
        };
        coordinator.step_and_get_replies(Input::Start, 0);
        let (title, lines) = script.split_once('\n').unwrap();
        for line in lines.lines().filter(|line| !line.trim().is_empty()) {
            let (event, answers) = line.split_once("->").unwrap();
            let actual = coordinator.run_script_event(event, build_request);
            assert_eq!(actual, answers.trim(), "in {line:?} of{title}");
        }
    }
}

struct ScriptedCoordinator<'a> {
    make: MakeCoordinator<'a>,
    machine: Box<dyn Machine>,
    log: Vec<Vec<u8>>,
    timers: BTreeSet<(Nanos, u64)>,
}

impl ScriptedCoordinator<'_> {
    fn run_script_event(&mut self, event: &str, build_request: ScriptRequest) -> String {
        let parts: Vec<&str> = event.split_whitespace().collect();
        let ms: f64 = parts[0].parse().unwrap();
        let now = (ms * MILLISECOND as f64).round() as Nanos;
        let mut answers = Vec::new();
        while let Some((at, timer)) = self.timers.first().copied().filter(|(at, _)| *at <= now) {
            self.timers.pop_first();
            answers.extend(self.step_and_get_replies(Input::Timer(timer), at));
        }
        answers.extend(match parts[1] {
            "wait" => Vec::new(),
            "crash" => {
                self.machine = (self.make)();
                self.timers.clear();
                for record in &self.log {
                    self.machine.recover(record).unwrap();
                }
                self.step_and_get_replies(Input::Start, now)
            }
            client => {
                let numbers = parts[3..].iter().map(|number| number.parse().unwrap());
                let body = build_request(parts[2], &numbers.collect::<Vec<u64>>());
                let message = Message::new(client, "n1", body.with("msg_id", 9));
                self.step_and_get_replies(Input::Message(message), now)
            }
        });
        answers.join(" ")
    }

    fn step_and_get_replies(&mut self, input: Input, now: Nanos) -> Vec<String> {
        let mut out = Outbox::default();
        self.machine.step(input, now, &mut out);
        self.log.append(&mut out.records);
        self.timers.extend(out.timers);
        let answers = out.messages.iter();
        let answers = answers.map(|(client, body)| format!("{client}:{}", format_reply(body)));
        answers.collect()
    }
}

/// Formats a reply in the short form that scripts use, such as `token 4`. Asserts that every grant
/// has a lease of 1000 ms, as configured in these tests.
fn format_reply(body: &MessageBody) -> String {
    let number = |name| body.field::<u64>(name).unwrap();
    assert_eq!(body.in_reply_to(), Some(9), "{body:?}");
    match body.kind() {
        "request_ok" => format!("ticket {}", number("ticket")),
        "acquire_ok" | "try_acquire_ok" | "renew_ok" | "acquire_permits_ok" => {
            assert_eq!(number("lease_ms"), 1_000);
            format!("token {}", number("token"))
        }
        "error" => format!("error {}", number("code")),
        _ => "ok".to_owned(),
    }
}
