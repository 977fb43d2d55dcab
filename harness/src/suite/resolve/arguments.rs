//! Finds HTTP requests that omit an argument without which no server can answer correctly.

use serde_json::Value as Json;
use tribunal_results::template;

use super::{Resolver, field_path};
use crate::suite::error::SuiteProblem;
use crate::suite::locate::EntryPart;
use crate::suite::plan::Plan;

const KEY: &str = "key";

/// The operations that the workload uses, each with an argument that its request omits.
fn list_omissions(plan: &Plan) -> impl Iterator<Item = (&'static str, &'static str)> {
    let (http, options) = (
        &plan.target.options["client"]["http"],
        &plan.workload.options,
    );
    let needed: &[(&str, &str)] = match plan.workload.workload.as_str() {
        _ if !plan.expect.is_empty() || options["eventual"] == true => &[],
        "register" => &[
            ("read", KEY),
            ("write", KEY),
            ("write", "value"),
            ("cas", KEY),
            ("cas", "from"),
            ("cas", "to"),
        ],
        "set" => &[("members", KEY), ("add", KEY), ("add", "value")],
        "counter" => &[("count", KEY), ("increment", KEY)],
        _ => &[],
    };
    needed.iter().copied().filter(|&(name, argument)| {
        let call = &http["operations"][name];
        let is_used = match name {
            "cas" => options["cas_share"] != 0.0,
            "write" => options["cas_share"] != 1.0,
            _ => true,
        };
        call.is_object() && is_used && !is_sent(argument, http, call)
    })
}

fn is_sent(argument: &str, http: &Json, call: &Json) -> bool {
    let headers = [http, call]
        .into_iter()
        .filter_map(|it| it["headers"].as_object());
    let texts = headers
        .flat_map(|it| it.values())
        .chain([&call["path"], &call["body"]]);
    texts
        .filter_map(Json::as_str)
        .flat_map(template::variables)
        .any(|variable| {
            let variable = variable.strip_prefix("json:").unwrap_or(variable).trim();
            // The value of a `cas` holds both `from` and `to`.
            variable == argument || (argument != KEY && variable.starts_with("value"))
        })
}

/// Otherwise only the run can show whether it gets to a second key, since the rate is just a limit.
fn starts_with_several_keys(plan: &Plan) -> bool {
    let option = |name: &str| plan.workload.options[name].as_f64();
    if plan.workload.workload == "register" {
        let groups = plan.clients as f64 / option("group").unwrap_or(5.0);
        option("keys").unwrap_or(groups) >= 2.0
    } else {
        option("objects").is_none_or(|count| count >= 2.0)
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
