//! Several servers as one Galera cluster: their settings, and whether a server is a member.

use std::net::SocketAddr;
use std::path::Path;

use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_results::options::OptionError;

use crate::node::{NodeSpec, Status};
use crate::systems::sql::{self, SqlRow};
use crate::target::program::Program;

/// The port for connections between servers.
const GROUP_PORT: u16 = 4567;
/// The paths at which distribution packages install the Galera provider library.
const LIBRARIES: &[&str] = &[
    "/usr/lib/galera/libgalera_smm.so",
    "/usr/lib64/galera-4/libgalera_smm.so",
    "/usr/lib64/galera/libgalera_smm.so",
    "/usr/lib/libgalera_smm.so",
];
/// The maximum value of the bit mask `wsrep_sync_wait`, with which every kind of statement waits.
const SYNC_WAIT_MAX: u8 = 15;

/// The program `rsync`, which copies a server's data to a joining server (Galera's state snapshot
/// transfer).
static RSYNC: Program = Program {
    names: &["rsync"],
    version: &["--version"],
    install: "apt-get install rsync",
};

#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Galera {
    /// The statements before which a server waits until it has applied the others' commits
    /// (`wsrep_sync_wait`, a bit mask: 1 reads, 2 updates and deletes, 4 inserts, 8 `show`).
    sync_wait: u8,
    /// The path of the Galera provider library. If absent, the usual installation paths are searched.
    provider: Option<String>,
}

impl Galera {
    pub(super) fn check(&self) -> Result<(), OptionError> {
        match self.sync_wait {
            0..=SYNC_WAIT_MAX => Ok(()),
            other => {
                let text = format!("must be from 0 to {SYNC_WAIT_MAX}, not {other}");
                Err(OptionError::new("galera.sync_wait", text))
            }
        }
    }

    fn find_library(&self) -> Result<&str, String> {
        let given = self.provider.as_deref();
        let candidates = given.map_or(LIBRARIES.to_vec(), |path| vec![path]);
        let found = candidates.iter().find(|path| Path::new(path).is_file());
        found.copied().ok_or_else(|| {
            let searched = candidates.join(", ");
            format!(
                "library not found: {searched}; install it (Debian: `apt-get install galera-4`), or \
                 give its path in the target's options (`galera: {{ provider: … }}`)"
            )
        })
    }

    /// Checks that the Galera library and the helper programs are installed.
    pub(super) fn check_installed(&self) -> Result<(), String> {
        self.find_library()?;
        RSYNC.find(None)?;
        sql::check_unshare()
    }

    /// The server's Galera arguments. If `bootstraps`, the server creates a new cluster.
    pub(super) fn server_arguments(&self, spec: &NodeSpec, bootstraps: bool) -> Vec<String> {
        let ip = spec.listen.ip();
        let others = spec.peers.iter().map(|(_, address)| address.ip());
        let members = [ip].into_iter().chain(others);
        let members: Vec<String> = members.map(|ip| ip.to_string()).collect();
        let mut arguments = vec![
            "--wsrep-on=ON".to_owned(),
            // `check_installed` found the library before the run, so this lookup is expected to
            // succeed.
            format!(
                "--wsrep-provider={}",
                self.find_library().unwrap_or_default()
            ),
            format!("--wsrep-cluster-address=gcomm://{}", members.join(",")),
            "--wsrep-cluster-name=tribunal".to_owned(),
            format!("--wsrep-node-address={ip}"),
            format!("--wsrep-node-name={}", spec.id),
            format!("--wsrep-sync-wait={}", self.sync_wait),
            "--wsrep-sst-method=rsync".to_owned(),
            // After all nodes have crashed, a restarted node waits for a quorum. Raise
            // `pc.wait_prim_timeout`, since by default the node gives up after 30 s.
            format!(
                "--wsrep-provider-options=gmcast.listen_addr=tcp://{ip}:{GROUP_PORT};gcache.size=32M;\
                 pc.wait_prim_timeout=PT1H"
            ),
            // With Galera, the server refuses to start without the following two settings.
            "--binlog-format=ROW".to_owned(),
            "--innodb-autoinc-lock-mode=2".to_owned(),
        ];
        arguments.extend(bootstraps.then(|| "--wsrep-new-cluster".to_owned()));
        arguments
    }
}

/// The query for a server's status. A server answers it even outside of a primary component.
pub(super) const STATUS_QUERY: &str = "show global status where variable_name in \
     ('wsrep_cluster_status', 'wsrep_local_state_comment', 'wsrep_ready')";

/// Parses the answer to [`STATUS_QUERY`].
pub(super) fn parse_status(rows: &[SqlRow], address: SocketAddr) -> Status {
    let value = |name: &str| {
        let has_name = |row: &&SqlRow| {
            let cell = row.first().and_then(Option::as_deref);
            cell.is_some_and(|cell| cell.eq_ignore_ascii_case(name))
        };
        let row = rows.iter().find(has_name)?;
        row.get(1)?.as_deref()
    };
    let [component, state, ready] = [
        "wsrep_cluster_status",
        "wsrep_local_state_comment",
        "wsrep_ready",
    ]
    .map(value);
    let is_ready = (component, state, ready) == (Some("Primary"), Some("Synced"), Some("ON"));
    let [component, state] = [component, state].map(|text| text.unwrap_or("unknown"));
    let detail = match is_ready {
        true => String::new(),
        false => format!("{address} has the state {state}, and its cluster status is {component}"),
    };
    Status::new(is_ready, "server", detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_knows_all_others_and_only_the_first_founds_the_cluster() {
        let galera = Galera {
            sync_wait: 7,
            provider: None,
        };
        let joins = galera.server_arguments(&NodeSpec::example(2, 3), false);
        let contains = |args: &[String], text: &str| args.iter().any(|arg| arg == text);
        let all = "--wsrep-cluster-address=gcomm://10.0.0.2,10.0.0.1,10.0.0.3";
        assert!(contains(&joins, all), "{joins:?}");
        assert!(contains(&joins, "--wsrep-sync-wait=7"), "{joins:?}");
        assert!(!contains(&joins, "--wsrep-new-cluster"), "{joins:?}");
        assert!(contains(
            &galera.server_arguments(&NodeSpec::example(2, 3), true),
            "--wsrep-new-cluster"
        ));
    }

    #[test]
    fn a_server_is_ready_when_it_is_synced_in_the_primary_component() {
        let at = "10.0.0.2:21000".parse().unwrap();
        let rows = |values: [&str; 3]| {
            let names = [
                "wsrep_cluster_status",
                "wsrep_local_state_comment",
                "wsrep_ready",
            ];
            let row = |(name, value): (&str, &str)| vec![Some(name.into()), Some(value.into())];
            names
                .into_iter()
                .zip(values)
                .map(row)
                .collect::<Vec<SqlRow>>()
        };
        assert!(parse_status(&rows(["Primary", "Synced", "ON"]), at).ready);
        for values in [
            ["non-Primary", "Synced", "ON"],
            ["Primary", "Donor/Desynced", "ON"],
            ["Primary", "Joined", "ON"],
            ["Primary", "Synced", "OFF"],
        ] {
            let status = parse_status(&rows(values), at);
            assert!(!status.ready, "{values:?}");
            assert!(status.detail.contains(values[1]), "{status:?}");
        }
        assert!(!parse_status(&[], at).ready);
    }

    #[test]
    fn a_missing_library_is_reported_with_how_to_install_it() {
        let galera = Galera {
            provider: Some("/no/such.so".into()),
            ..Galera::default()
        };
        let error = galera.check_installed().unwrap_err();
        assert!(
            error.contains("/no/such.so") && error.contains("galera-4"),
            "{error}"
        );
    }
}
