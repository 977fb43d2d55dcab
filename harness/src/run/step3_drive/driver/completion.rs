//! Records the end of a call, and returns its thread to the workload.

use tribunal_results::history::notes::CallNotes;
use tribunal_results::{EventBody, OperationKind, Outcome, Process};
use tribunal_workloads::generator::{Completion, Generator, Proposal, skipped_outcome};

use super::worker::WorkerReport;
use super::{ClientDriver, Origin};
use crate::run::step2_start::setup_check::is_about_data;

impl ClientDriver {
    pub(super) fn record_completion(
        &mut self,
        report: WorkerReport,
        generator: &mut dyn Generator,
    ) {
        if report.thread < self.workers.len() {
            self.record_own_completion(report, generator);
        } else {
            self.record_extra_completion(report);
        }
    }

    fn record_own_completion(
        &mut self,
        WorkerReport {
            thread,
            outcome,
            usage,
            doubts,
            is_logged_out,
        }: WorkerReport,
        generator: &mut dyn Generator,
    ) {
        let worker = self.workers.get_mut(thread);
        let Some((proposal, node, process)) = worker.and_then(|entry| entry.outstanding.take())
        else {
            return;
        };
        self.outstanding_count -= 1;
        self.workers[thread].usage = usage;
        let has_worker = outcome.is_ok();
        let (Ok(outcome) | Err(outcome)) = outcome;
        let operation = &proposal.operation;
        self.sections
            .completed(process, node.as_ref(), operation, &outcome);
        self.usage.end_call(thread, operation, &outcome);
        let has_had_fault = self.recorder.cluster_state().has_had_fault();
        let is_answer = !usage.is_given_up(&outcome);
        if is_answer {
            self.routing
                .record_outcome(thread, (operation, &outcome), has_had_fault);
        }
        let body = EventBody::Complete(operation.clone(), outcome.clone());
        let notes = CallNotes { usage, doubts };
        let now =
            self.recorder
                .record_with_notes(Process::Client(process), node.clone(), body, notes);
        if let Some(check) = self.setup_check.as_ref().filter(|_| is_answer) {
            check.record(node.as_ref(), (operation, &outcome), (now, has_had_fault));
        }
        self.follow_update(node.as_ref(), (operation, &outcome), now);
        let is_first = self.serving_nodes.is_empty();
        if let Some(node) =
            node.filter(|_| outcome.reason().is_none() && (is_first || !has_had_fault))
            && self.serving_nodes.insert(node.clone())
        {
            self.cluster
                .iter()
                .for_each(|it| it.extend_setups(&|id| is_first || *id == node));
        }
        if let Some(proposal) = self.find_completed(proposal, &outcome) {
            self.free_thread(&proposal, (process, &outcome, now), generator);
        }
        let has_failed_again = self.retries.end_call(thread, (usage, &outcome), now);
        if (self.has_sessions && is_logged_out) || has_failed_again {
            self.threads.give_back(thread, true);
        }
        if !has_worker {
            self.workers[thread].requests = self.spawn_worker(thread, None);
        }
    }

    fn free_thread(
        &mut self,
        proposal: &Proposal,
        (process, outcome, now): (u64, &Outcome, u64),
        generator: &mut dyn Generator,
    ) {
        let (thread, operation) = (proposal.thread, &proposal.operation);
        // The generator must see the completion under the old process number. Only afterwards does
        // an indeterminate outcome give the thread a new one.
        self.threads.give_back(thread, false);
        let origin = std::mem::take(&mut self.workers[thread].origin);
        // The workload would replace a lock that stays denied, while a fault waits for its next grant.
        let is_blocked_by_fault = self.workers[thread].usage.client.is_some()
            && operation.kind() == OperationKind::TryAcquire
            && outcome.reason().is_some()
            && self.sections.clients.has_victim();
        let unsent;
        let reported = match &origin {
            Origin::Workload if is_blocked_by_fault => {
                unsent = skipped_outcome();
                Some((operation, &unsent))
            }
            Origin::Workload | Origin::Question => Some((operation, outcome)),
            Origin::Probe => None,
            Origin::Replaces(write) => {
                unsent = skipped_outcome();
                Some((write, &unsent))
            }
        };
        let client = &mut self.routing.clients[thread];
        client.invoked += u64::from(reported.is_some());
        client.stays = client.visit.is_some()
            && (client.stays || reported.is_some())
            && outcome.reason().is_none_or(is_about_data);
        if let Some((operation, outcome)) = reported {
            let completion = Completion {
                thread,
                process,
                operation,
                outcome,
            };
            generator.completed(&self.generator_context(now), &completion, &proposal.route);
        }
        self.threads
            .give_back(thread, matches!(outcome, Outcome::Info(_)));
    }
}
