//! Serves the clients whose next operation is held back, because a fault has paused them.

use tribunal_results::Outcome;
use tribunal_workloads::generator::{Generator, Proposal};

use super::{ClientDriver, Origin};

impl ClientDriver {
    /// Invokes the operations of those that continue, and the questions that a fault has for the others.
    pub(super) async fn serve_paused_clients(&mut self, generator: &mut dyn Generator) {
        let mut due = Vec::new();
        for held in std::mem::take(&mut self.held_back) {
            let (process, worker) = (
                self.threads.process(held.thread),
                &mut self.workers[held.thread],
            );
            if worker.outstanding.is_none() {
                if !self.sections.is_stopped(process) {
                    due.push(held);
                    continue;
                } else if let Some(question) = self.sections.take_question(process) {
                    worker.origin = Origin::Question;
                    due.push(Proposal::new(held.thread, 0, question));
                }
            }
            self.held_back.push(held);
        }
        for proposal in due {
            self.record_invocation(&proposal);
            self.send_to_worker(proposal, generator).await;
        }
    }

    /// The operation that ends with this call. A question ends none, unless its client is gone: no other
    /// may then send the operation that was held back.
    pub(super) fn find_completed(&mut self, call: Proposal, outcome: &Outcome) -> Option<Proposal> {
        let origin = &mut self.workers[call.thread].origin;
        if !matches!(origin, Origin::Question) {
            return Some(call);
        }
        *origin = Origin::Workload;
        let is_dropped =
            |held: &mut Proposal| held.thread == call.thread && matches!(outcome, Outcome::Info(_));
        self.held_back.extract_if(.., is_dropped).next()
    }
}
