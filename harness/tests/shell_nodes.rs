//! Shell scripts as the nodes of a cluster, for tests that control the cluster themselves.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde_json::Value as Json;
use tokio::sync::mpsc::unbounded_channel;
use tokio::time::{sleep, timeout};
use tribunal::cluster::{AddressBlock, ClusterSetup};
use tribunal_results::options::OptionError;
use tribunal_results::run::RunDir;
use tribunal_results::{OperationKind, Reason};
use tribunal_targets::{
    Client, ClientSpec, Launch, NodeSpec, Pending, RegisteredTarget, Status, Target,
};

pub(crate) const TRIBUNAL: &str = env!("CARGO_BIN_EXE_tribunal");
/// The longest wait for something that must happen.
pub(crate) const SOON: Duration = Duration::from_secs(60);

/// Each node runs its option `script`.
pub(crate) struct Scripts {
    /// `$OUT`, where scripts may write outside of their data directories.
    pub(crate) dir: PathBuf,
    /// Otherwise, a node is ready while the file `$READY` says so.
    pub(crate) is_always_ready: bool,
}

impl Scripts {
    pub(crate) fn ready_file(&self, address: SocketAddr) -> PathBuf {
        self.dir.join(format!("ready-{address}"))
    }
}

impl Target for Scripts {
    fn name(&self) -> &'static str {
        "scripts"
    }
    fn about(&self) -> &'static str {
        "shell scripts"
    }
    fn claims(&self) -> &'static str {
        "nothing"
    }
    fn operations(&self) -> &'static [OperationKind] {
        &[]
    }
    fn check_options(&self, _: &Json) -> Result<(), OptionError> {
        Ok(())
    }

    fn launch(&self, spec: &NodeSpec) -> Launch {
        let program = spec.options["program"].as_str().unwrap_or("sh");
        let script = spec.options["script"].as_str().unwrap_or_default();
        let this = std::env::current_exe().unwrap();
        let ready = self.ready_file(spec.listen);
        Launch {
            program: Some(program.into()),
            args: vec!["-c".into(), script.into()],
            env: vec![
                ("OUT".into(), self.dir.display().to_string()),
                ("READY".into(), ready.display().to_string()),
                ("LISTEN".into(), spec.listen.to_string()),
                ("SELF".into(), this.display().to_string()),
            ],
            ..Launch::default()
        }
    }

    fn status(&self, address: SocketAddr) -> Pending<'_, std::io::Result<Status>> {
        Box::pin(async move {
            let detail = if self.is_always_ready {
                "ready\n".to_owned()
            } else {
                std::fs::read_to_string(self.ready_file(address))?
            };
            Ok(Status {
                ready: detail == "ready\n",
                detail,
                ..Status::default()
            })
        })
    }

    fn open<'a>(&'a self, _: &'a ClientSpec) -> Pending<'a, Result<Box<dyn Client>, Reason>> {
        Box::pin(async { Err(Reason::new("none", "scripts have no clients")) })
    }
}

/// The setup of a cluster that prepares for no fault, and whose events nobody reads.
pub(crate) fn cluster_setup<'a>(
    target: &'static dyn RegisteredTarget,
    specs: Vec<NodeSpec>,
    dir: &'a RunDir,
    block: Arc<AddressBlock>,
) -> ClusterSetup<'a> {
    ClusterSetup {
        target: target.with_options(&specs[0].options),
        specs,
        dir,
        block,
        homes: BTreeMap::new(),
        program: TRIBUNAL.into(),
        stamps: false,
        asserts: false,
        ready: SOON,
        versions: None,
        needs: Vec::new(),
        events: unbounded_channel().0,
    }
}

pub(crate) async fn until(what: &str, done: impl Fn() -> bool) {
    let looked = timeout(SOON, async {
        while !done() {
            sleep(Duration::from_millis(5)).await;
        }
    });
    looked
        .await
        .unwrap_or_else(|_| panic!("not within {SOON:?}: {what}"));
}
