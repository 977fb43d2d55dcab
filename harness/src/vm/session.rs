//! One run of the machine: sends its work, relays its console, and extracts its files. In a paused
//! machine a shell can be opened, whose tools are only then added from the host.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufReader, Read as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use nix::sys::stat::Mode;
use serde_json::json;
use tokio::net::UnixStream;
use tokio::process::Child;
use tokio::sync::watch;

use super::archive::{self, CpioWriter};
use super::console::{Console, create_memory_file, proc_path};
use super::emulator::{Emulator, IcountShift, MachineSpec, QmpConnection};
use super::image::ImageFiles;
use super::snapshot::MachineSnapshot;
use super::work::{self, GuestWork};
use crate::program::scratch::ScratchDirectory;
use crate::program::terminal;

#[derive(Debug)]
pub(crate) struct MachineSession {
    machine: Child,
    control: QmpConnection,
    console: Console,
    /// The pipe from which the guest reads commands.
    commands: File,
    /// The archive that the guest writes at its end.
    files: File,
}

impl MachineSession {
    /// Starts a machine from a snapshot, with its work. `console` gets a copy of the console's
    /// output.
    pub(crate) async fn start(
        emulator: &Emulator,
        snapshot: &MachineSnapshot,
        work: &GuestWork,
        console: &Path,
    ) -> anyhow::Result<Self> {
        // This directory is removed as soon as the emulator has opened the files in it.
        let scratch = ScratchDirectory::new("machine")?;
        let path_to = |name: &str| scratch.path().join(name);
        fs::write(path_to("work"), work.to_bytes())
            .context("cannot write the machine's task file")?;
        for pipe in ["commands.in", "commands.out"] {
            nix::unistd::mkfifo(&path_to(pipe), Mode::S_IRUSR | Mode::S_IWUSR)?;
        }
        let (console, files) = (Console::new(console)?, create_memory_file()?);
        let mut paths = Default::default();
        let (kernel, image, memory) = snapshot.file_paths(&mut paths);
        let spec = MachineSpec {
            kernel,
            image,
            machine_type: snapshot.metadata.machine_type(),
            memory,
            speed: IcountShift(snapshot.metadata.speed),
            keeps_memory: false,
            console: &console,
            files: &proc_path(&files),
            commands: Some(&path_to("commands")),
            work: Some(&path_to("work")),
        };
        let (machine, mut control) = emulator
            .start_machine(&spec, &["-incoming", "defer"])
            .await?;
        let commands = OpenOptions::new()
            .write(true)
            .open(path_to("commands.in"))?;
        drop(scratch);
        snapshot.resume(&mut control).await?;
        Ok(Self {
            machine,
            control,
            console,
            commands,
            files,
        })
    }

    pub(super) const fn process_and_control(&mut self) -> (&mut Child, &mut QmpConnection) {
        (&mut self.machine, &mut self.control)
    }

    /// Waits until the machine exits, and relays every line of its console. `stop` ends the run
    /// early, like Ctrl-C in an ordinary run.
    pub(crate) async fn wait_for_exit(
        &mut self,
        stop: &mut watch::Receiver<bool>,
        mut on_line: impl FnMut(&str),
    ) -> anyhow::Result<()> {
        let emulator = self.machine.id();
        let exit = async {
            tokio::select! {
                exit = self.machine.wait() => return exit,
                // If the sender is gone, this branch is disabled.
                Ok(_) = stop.wait_for(|stopped| *stopped) => {}
            }
            writeln!(self.commands, "{}", work::STOP)?;
            self.machine.wait().await
        };
        let exit = tokio::select! {
            exit = exit => exit.map(drop).context("cannot wait for the machine"),
            problem = self.console.follow_until_hang(emulator, &mut on_line) => Err(problem),
        };
        if exit.is_err() {
            self.machine.kill().await?;
        }
        exit?;
        self.console.read_new_lines(&mut on_line).map(drop)
    }

    /// Extracts the machine's files. If there are none, the error includes the console's last lines.
    pub(crate) fn extract_files(&self, into: &Path) -> anyhow::Result<()> {
        if self.files.metadata()?.len() == 0 {
            return Err(self
                .console
                .error_with_tail("the machine exited without a result"));
        }
        let unpacked = archive::unpack_files(BufReader::new(&self.files), into);
        unpacked.with_context(|| format!("cannot write the record to {}", into.display()))?;
        Ok(())
    }
}

/// The path in the machine of the script that starts the shell.
pub(super) const SHELL: &str = "/run/tribunal/shell";
/// The first output on the terminal. It signals that input will no longer be lost.
pub(super) const READY_MARK: &[u8] = b"\r";
/// The machine's clock skips idle time. During an inspection it advances in steps of this length,
/// no faster than real time.
pub(super) const TIME_STEP: Duration = Duration::from_millis(20);

impl MachineSession {
    /// Waits until the run is paused. Returns false if the machine exited first.
    pub(crate) async fn wait_until_paused(&mut self) -> anyhow::Result<bool> {
        let (machine, control) = self.process_and_control();
        if wait_for_freeze(control).await.is_ok() {
            return Ok(true);
        }
        machine.wait().await?;
        Ok(false)
    }

    /// Opens a shell in the paused machine, and waits until the user leaves it.
    /// `script` starts the shell, in which `tools` are available.
    pub(crate) async fn open_shell(
        &mut self,
        script: &str,
        tools: &ImageFiles,
    ) -> anyhow::Result<()> {
        let scratch = ScratchDirectory::new("shell")?;
        let (archive, socket) = (
            scratch.path().join("tools"),
            scratch.path().join("terminal"),
        );
        pack_shell(script, tools, scratch.path(), &archive)
            .context("cannot pack the shell and its tools")?;
        let (machine, control) = self.process_and_control();
        attach_devices(control, &archive, &socket).await?;
        let connection = UnixStream::connect(&socket).await?.into_std()?;
        connection.set_nonblocking(false)?;
        let forwarding = tokio::task::spawn_blocking(move || forward_output(connection));
        // This loop ends with an error when the emulator exits, which is expected and so ignored.
        let _ended = run_at_real_time(control).await;
        machine.wait().await?;
        // If the shell did not open, the machine printed the reason.
        let _shown = forwarding.await?;
        Ok(())
    }
}

/// Lets the machine run in small steps, no faster than real time.
async fn run_at_real_time(control: &mut QmpConnection) -> anyhow::Result<()> {
    loop {
        let moment = tokio::time::sleep(TIME_STEP);
        control.execute("cont", json!({})).await?;
        wait_for_freeze(control).await?;
        moment.await;
    }
}

/// Waits until the machine has stopped itself through the pvpanic device.
async fn wait_for_freeze(control: &mut QmpConnection) -> anyhow::Result<()> {
    control.wait_for_event("GUEST_PANICKED", |_| Some(())).await
}

/// Packs the script that starts the shell, and then the tools.
fn pack_shell(
    script: &str,
    tools: &ImageFiles,
    scratch: &Path,
    archive: &Path,
) -> anyhow::Result<()> {
    let (script_path, programs) = (scratch.join("shell"), scratch.join("programs"));
    fs::write(&script_path, script)?;
    fs::set_permissions(&script_path, fs::Permissions::from_mode(0o755))?;
    let mut packed = CpioWriter::new(File::create(archive)?);
    packed.add_from_disk(SHELL.trim_start_matches('/'), &script_path)?;
    let mut packed = packed.finish()?;
    tools.write_archive(&programs)?;
    io::copy(&mut File::open(programs)?, &mut packed)?;
    Ok(())
}

/// Adds a device from which the machine reads the archive, and a terminal.
async fn attach_devices(
    control: &mut QmpConnection,
    archive: &Path,
    socket: &Path,
) -> anyhow::Result<()> {
    let file = json!({ "type": "file", "data": { "in": archive, "out": "/dev/null" } });
    let address = json!({ "type": "unix", "data": { "path": socket } });
    let terminal = json!({ "addr": address, "server": true, "wait": false });
    let terminal = json!({ "type": "socket", "data": terminal });
    let devices = [
        ("tools", file, "virtserialport"),
        ("terminal", terminal, "virtconsole"),
    ];
    for (name, backend, driver) in devices {
        let channel = json!({ "id": name, "backend": backend });
        control.execute("chardev-add", channel).await?;
        let device = json!({ "driver": driver, "chardev": name });
        control.execute("device_add", device).await?;
    }
    Ok(())
}

/// Forwards standard input to the machine's terminal. When the input ends, sends a newline and
/// Ctrl-D to end the shell.
fn forward_input(mut machine: std::os::unix::net::UnixStream) -> io::Result<()> {
    const END: &[u8] = b"\n\x04";
    let (mut keys, mut chunk) = (io::stdin().lock(), [0; 1024]);
    loop {
        match keys.read(&mut chunk)? {
            0 => return machine.write_all(END),
            read => machine.write_all(&chunk[..read])?,
        }
    }
}

/// Prints the output of the machine. Forwards input as soon as the machine accepts it.
fn forward_output(mut machine: std::os::unix::net::UnixStream) -> io::Result<()> {
    machine.read_exact(&mut [0; READY_MARK.len()])?;
    let input = machine.try_clone()?;
    // The thread ends with the program, since nothing can interrupt a read from the terminal.
    std::thread::spawn(move || forward_input(input));
    io::copy(&mut machine, &mut terminal::RawStdout).map(drop)
}
