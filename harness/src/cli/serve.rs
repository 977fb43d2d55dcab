//! `tribunal serve`: shows runs in a web browser.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;

use anyhow::Context as _;
use clap::Args;

use super::stop::SignalStreams;
use super::{CliError, CliResult, exit};
use crate::serve;

const AFTER_HELP: &str = "\
The pages show a searchable list of runs, the report and files of each run, all of its operations
(even millions), the trends of each test, a comparison of two runs, and live runs.

Only this machine can connect: the address must be a loopback address, and requests for
another host are refused. The server changes no files, and contacts no other host.

Press Ctrl-C to stop it (exit code 0).";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(super) struct ServeArgs {
    /// Directory that contains the runs; overrides --out
    dir: Option<PathBuf>,
    /// Directory that contains the runs
    #[arg(
        long,
        value_name = "DIR",
        default_value = "results/runs",
        env = "TRIBUNAL_OUT"
    )]
    out: PathBuf,
    /// Port; 0 chooses a free one
    #[arg(long, default_value_t = 8642)]
    port: u16,
    /// Loopback address to listen on
    #[arg(long, default_value_t = IpAddr::V4(Ipv4Addr::LOCALHOST))]
    address: IpAddr,
}

pub(super) fn run_server(args: &ServeArgs) -> CliResult {
    let out = args.dir.as_ref().unwrap_or(&args.out);
    if !args.address.is_loopback() {
        let address = args.address;
        return Err(usage!(
            "{address} is not a loopback address, and only this machine may connect. \
             Use 127.0.0.1, and a tunnel such as `ssh -L` for access from elsewhere"
        ));
    }
    let out = out.canonicalize().with_context(|| {
        let shown = out.display();
        format!("no runs at {shown}; create some with `tribunal run`, or specify another directory")
    });
    let out = out.map_err(CliError::usage)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .max_blocking_threads(8)
        .enable_all()
        .build()
        .context("cannot start the runtime")?;
    let done = runtime.block_on(async {
        let mut signals = SignalStreams::new().context("cannot listen for signals")?;
        let address = SocketAddr::new(args.address, args.port);
        let listener = tokio::net::TcpListener::bind(address).await;
        let listener = listener.map_err(|e| bind_error(address, &e))?;
        let address = listener
            .local_addr()
            .context("cannot read the local address")?;
        say!(
            "serving {} at http://{address}/ (press Ctrl-C to stop)",
            out.display()
        );
        tokio::select! {
            served = serve::serve(listener, out) => served.map_err(CliError::from),
            _ = signals.next() => Ok(()),
        }
    });
    // Do not wait for files that are still being read.
    runtime.shutdown_background();
    done.map(|()| exit::PASS)
}

fn bind_error(address: SocketAddr, error: &std::io::Error) -> CliError {
    let port = address.port();
    CliError::usage(match error.kind() {
        std::io::ErrorKind::AddrInUse => anyhow::anyhow!(
            "port {port} is in use, perhaps by another `tribunal serve`; choose another with \
             --port, or a free one with --port 0"
        ),
        _ => anyhow::anyhow!("cannot listen on {address}: {error}; choose another with --port"),
    })
}
