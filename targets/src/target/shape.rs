//! What a target says of its structure, so that the harness need not interpret its options.
//!
//! A shape needs no valid options and no installed program, since stored plans have one, too.

use std::collections::BTreeMap;

use serde::Deserialize as _;
use serde_json::Value as Json;
use tribunal_results::history::endpoint::group_of;
use tribunal_results::template;

use super::membership::{JoinOrder, MemberShape};
use super::uses::ClientUses;

/// Where the nodes of a system come from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Hosting {
    /// The target's own code decides.
    #[default]
    Native,
    /// An installed third-party system, with timers of its own.
    Installed,
    /// The suite's commands.
    Commands,
    /// The services of a Compose project.
    Compose,
    /// A script that opens a store. Its process also holds the locks of its clients.
    Embedded,
    /// They are already running.
    External,
}

impl Hosting {
    /// Whether the suite describes the system and its client.
    pub const fn is_described(self) -> bool {
        !matches!(self, Self::Native | Self::Installed)
    }

    /// Whether this many nodes have one data directory in common.
    pub fn shares_directory(self, nodes: usize) -> bool {
        self == Self::Embedded && nodes > 1
    }
}

#[derive(Clone, Debug, Default)]
pub struct SystemShape {
    /// The groups for which the suite has options, by name.
    pub groups: BTreeMap<String, GroupShape>,
    pub client: ClientShape,
    /// Whether only some nodes may be members at first.
    pub lists_members: bool,
    /// `None` unless the suite says how members change.
    pub members: Option<MemberShape>,
    /// Whether nodes listen on ports of localhost that they choose, which must then be mirrored.
    pub has_literal_ports: bool,
    /// Whether a node that is no container works in a private view of the user's project.
    pub has_project_views: bool,
}

#[derive(Clone, Debug, Default)]
pub struct GroupShape {
    /// The groups without which it cannot start.
    pub needs: Vec<String>,
    pub reports_roles: bool,
    /// Whether it completes before the faults begin.
    pub is_setup_step: bool,
    /// Whether Tribunal configures its server, and so hands out none of its further ports.
    pub is_ready_made: bool,
}

#[derive(Clone, Debug, Default)]
pub struct ClientShape {
    pub has_adapter: bool,
    /// The operations that the suite lists.
    pub operations: Vec<String>,
    pub supports: ClientUses,
    pub http: Option<HttpShape>,
}

#[derive(Clone, Debug, Default)]
pub struct HttpShape {
    /// The templates of each operation's request, with the names of their fields.
    pub requests: BTreeMap<String, Vec<(&'static str, String)>>,
    /// The templates of the headers that all requests have.
    pub headers: Vec<String>,
    pub has_resource: bool,
    /// Whether any of its options has the variable `key`.
    pub uses_key: bool,
}

fn map_entries<T>(value: &Json, read: impl Fn(&Json) -> T) -> BTreeMap<String, T> {
    let entries = value.as_object().into_iter().flatten();
    entries.map(|(name, it)| (name.clone(), read(it))).collect()
}

fn text(value: &Json) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn texts(value: &Json) -> Vec<String> {
    let items = value.as_array().into_iter().flatten();
    items.filter(|it| it.is_string()).map(text).collect()
}

fn read_members(options: &Json) -> Option<MemberShape> {
    let groups = options["groups"].as_object().into_iter().flatten();
    let groups = groups.map(|(name, group)| (Some(name), &group["members"]));
    let (group, members) = groups
        .chain([(None, &options["members"])])
        .find(|(_, members)| members.is_object())?;
    Some(MemberShape {
        group: group.cloned(),
        order: match (members["join"].is_null(), members["add"].is_null()) {
            (true, _) => JoinOrder::WithData,
            (false, true) => JoinOrder::ByItself,
            _ if members["add_first"] == true => JoinOrder::AddFirst,
            _ => JoinOrder::StartFirst,
        },
    })
}

/// Whether the target or one of its groups sets the option.
fn is_set_anywhere(options: &Json, name: &str) -> bool {
    let groups = options["groups"].as_object().into_iter();
    let mut places = groups.flat_map(|groups| groups.values()).chain([options]);
    places.any(|place| !place[name].is_null())
}

fn has_project_views(options: &Json) -> bool {
    let has_view = |group: &Json| {
        let is_set = |name: &str| !group[name].is_null() || !options[name].is_null();
        (is_set("working_dir") || is_set("procfile")) && !is_set("image")
    };
    match options["groups"].as_object() {
        Some(groups) => groups.values().any(has_view),
        None => has_view(options),
    }
}

impl SystemShape {
    pub(super) fn read(hosting: Hosting, options: &Json) -> Self {
        let client = match hosting {
            Hosting::Embedded => options,
            _ => &options["client"],
        };
        let has_commands = hosting == Hosting::Commands;
        let members = read_members(options).filter(|_| has_commands);
        Self {
            groups: map_entries(&options["groups"], |group| GroupShape {
                needs: texts(&group["needs"]),
                reports_roles: ["status", "status_http", "leader"]
                    .iter()
                    .any(|it| !group[it].is_null()),
                is_setup_step: group["once"] == true,
                is_ready_made: !group["system"].is_null(),
            }),
            client: ClientShape {
                has_adapter: !client["adapter"].is_null(),
                operations: texts(&client["operations"]),
                supports: ClientUses::deserialize(&client["supports"]).unwrap_or_default(),
                http: (client["http"].is_object()).then(|| HttpShape::read(&client["http"])),
            },
            lists_members: match &members {
                Some(members) => !members.has_join(),
                None => !options["members"].is_null(),
            },
            members,
            has_literal_ports: has_commands && is_set_anywhere(options, "client_ports"),
            has_project_views: has_commands && has_project_views(options),
        }
    }

    pub fn group_of(&self, node: &str) -> GroupShape {
        let group = group_of(node).and_then(|name| self.groups.get(name));
        group.cloned().unwrap_or_default()
    }
}

impl HttpShape {
    fn read(http: &Json) -> Self {
        let headers = |of: &Json| map_entries(&of["headers"], text).into_values();
        Self {
            requests: map_entries(&http["operations"], |call| {
                let fields =
                    ["path", "body", "next", "value"].map(|field| (field, text(&call[field])));
                let headers = headers(call).map(|text| ("headers", text));
                fields.into_iter().chain(headers).collect()
            }),
            headers: headers(http).collect(),
            has_resource: !http["resource"].is_null(),
            uses_key: template::variables(&http.to_string())
                .any(|name| ["key", "json:key"].contains(&name)),
        }
    }
}
