//! Finds HTTP requests that omit an argument without which no server can answer correctly.

use tribunal_results::template;
use tribunal_targets::target::shape::HttpShape;

use super::{Resolver, field_path};
use crate::suite::error::SuiteProblem;
use crate::suite::locate::EntryPart;
use crate::suite::plan::{Plan, WorkloadType};

const KEY: &str = "key";

/// The operations that the workload uses, each with an argument that its request omits.
fn list_omissions(plan: &Plan) -> impl Iterator<Item = (&'static str, &'static str)> {
    let http = plan.shape().client.http.unwrap_or_default();
    let settings = plan.workload.settings();
    let needed: &[(&str, &str)] = match plan.workload.kind() {
        _ if !plan.expect.is_empty() || settings.is_eventual => &[],
        WorkloadType::Register => &[
            ("read", KEY),
            ("write", KEY),
            ("write", "value"),
            ("cas", KEY),
            ("cas", "from"),
            ("cas", "to"),
        ],
        WorkloadType::Set => &[("members", KEY), ("add", KEY), ("add", "value")],
        WorkloadType::Counter => &[("count", KEY), ("increment", KEY)],
        _ => &[],
    };
    needed.iter().copied().filter(move |&(name, argument)| {
        let is_used = match name {
            "cas" => settings.cas_share != Some(0.0),
            "write" => settings.cas_share != Some(1.0),
            _ => true,
        };
        is_used && (http.requests.get(name)).is_some_and(|it| !is_sent(argument, &http, it))
    })
}

fn is_sent(argument: &str, http: &HttpShape, request: &[(&str, String)]) -> bool {
    let own = request.iter().filter(|(field, _)| *field != "next");
    let texts = own.map(|(_, text)| text).chain(&http.headers);
    texts
        .flat_map(|text| template::variables(text))
        .any(|variable| {
            let variable = variable.strip_prefix("json:").unwrap_or(variable).trim();
            // The value of a `cas` holds both `from` and `to`.
            variable == argument || (argument != KEY && variable.starts_with("value"))
        })
}

/// Otherwise only the run can show whether it gets to a second key, since the rate is just a limit.
fn starts_with_several_keys(plan: &Plan) -> bool {
    let settings = plan.workload.settings();
    if plan.workload.kind() == WorkloadType::Register {
        let groups = plan.clients as u64 / settings.group.unwrap_or(5).max(1);
        settings.keys.unwrap_or(groups) >= 2
    } else {
        settings.objects.is_none_or(|count| count >= 2)
    }
}

fn describe_omission((name, argument): (&str, &str)) -> String {
    format!("the request of `{name}` never sends `{{{{{argument}}}}}`")
}

impl Plan {
    /// Names a request that works only as long as the workload has a single key.
    pub(crate) fn describe_omitted_key(&self) -> Option<String> {
        list_omissions(self)
            .find(|it| it.1 == KEY)
            .map(describe_omission)
    }
}

impl Resolver<'_> {
    pub(super) fn check_sent_arguments(&mut self, plan: &Plan) {
        for omission @ (name, argument) in list_omissions(plan) {
            let help = match argument {
                KEY if !starts_with_several_keys(plan) => continue,
                KEY => {
                    "the workload has several keys; use the variable in `path`, `body` or `headers`"
                }
                _ => "use the variable in `path`, `body` or `headers`",
            };
            let http = field_path("target")
                .key("options")
                .key("client")
                .key("http");
            let problem = SuiteProblem::new(describe_omission(omission)).help(help);
            self.report_problem(
                problem
                    .at(http.key("operations").key(name))
                    .marking(EntryPart::Key),
            );
        }
    }
}
