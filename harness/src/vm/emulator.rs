//! Starts the machine in an installed QEMU, and controls it through QMP, which uses JSON lines.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, bail};
use serde_json::{Value as Json, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tribunal_targets::target::program;

use super::console::Console;
use super::work;
use crate::program::child::die_with_parent;

const PROGRAM: &str = "qemu-system-x86_64";
/// The advice in the error message if QEMU is not installed.
const INSTALL_HINT: &str = "install QEMU, such as with `apt-get install qemu-system-x86`";

/// QEMU's alias for its newest machine type. A saved state only fits the concrete type behind the
/// alias, which QEMU supports for six years.
const NEWEST_TYPE: &str = "pc";
const OPTIONS: &str = "usb=off,hpet=off,memory-backend=ram";
/// The machine's memory size in MiB. The host allocates only the part that the guest uses.
const MEMORY_MIB: u32 = 2048;
/// The QEMU arguments that define the machine's devices. The behaviour of these devices depends
/// only on the executed instructions.
const MACHINE_ARGUMENTS: [&str; 30] = [
    "-nodefaults",
    "-no-reboot",
    "-accel",
    "tcg,thread=single",
    "-smp",
    "1",
    // No hardware randomness.
    "-cpu",
    "qemu64,-rdrand,+ssse3,+sse4.1,+sse4.2,+popcnt",
    "-rtc",
    "base=2026-01-01T00:00:00,clock=vm",
    "-seed",
    "1",
    "-nic",
    "none",
    "-display",
    "none",
    "-device",
    "pvpanic",
    "-action",
    "panic=pause",
    "-chardev",
    "stdio,id=control,signal=off",
    "-mon",
    "chardev=control,mode=control",
    "-device",
    "virtio-serial",
    "-device",
    "virtserialport,chardev=files",
    // In record mode, input through `-serial` would wait forever.
    "-device",
    "isa-serial,chardev=commands",
];
/// Options that enable QEMU's record mode and discard the recording. In this mode QEMU's threads
/// take turns. Without it, idle time may be skipped before the last instructions are counted, which
/// is common on a busy host.
const RECORD_MODE: &str = ",rr=record,rrfile=/dev/null";
/// The kernel command line. Parameters after `--` are for init. Address randomization is off, so
/// that QEMU translates code that several processes share only once.
const KERNEL_PARAMETERS: &str = "console=ttyS0 quiet norandmaps random.trust_cpu=off panic=-1 tsc=reliable \
                      mitigations=off thash_entries=1024 rdinit=/tribunal/program -- guest nokaslr";

/// The emulated duration of one instruction, as an exponent: each instruction takes 2^n nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IcountShift(pub(crate) u8);

#[derive(Clone, Debug)]
pub(crate) struct Emulator {
    program: PathBuf,
    /// The version string, as QEMU prints it.
    pub(crate) version: String,
    /// The supported machine types. An alias maps to its concrete type.
    types: BTreeMap<String, Option<String>>,
}

pub(super) struct MachineSpec<'a> {
    pub(super) kernel: &'a Path,
    pub(super) image: &'a Path,
    pub(super) machine_type: &'a str,
    /// The file that backs the machine's memory.
    pub(super) memory: &'a Path,
    pub(super) speed: IcountShift,
    /// Whether the guest's writes to its memory are written through to the `memory` file.
    pub(super) keeps_memory: bool,
    pub(super) console: &'a Console,
    pub(super) files: &'a Path,
    /// A pipe from which the guest reads lines.
    pub(super) commands: Option<&'a Path>,
    /// The file with the work for the guest.
    pub(super) work: Option<&'a Path>,
}

impl Emulator {
    /// Finds the installed QEMU. If there is none, the error says how to install it.
    pub(crate) fn find() -> anyhow::Result<Self> {
        if cfg!(not(target_arch = "x86_64")) {
            bail!("the deterministic machine needs Linux on x86-64");
        }
        let program = program::find(PROGRAM).ok();
        let program = program.with_context(|| format!("{PROGRAM} is missing: {INSTALL_HINT}"))?;
        let query = |arguments: &[&str]| {
            let output = std::process::Command::new(&program)
                .args(arguments)
                .output();
            let output = output
                .with_context(|| format!("cannot start {}: {INSTALL_HINT}", program.display()));
            output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned())
        };
        let version = query(&["--version"])?;
        let version = version.lines().next().unwrap_or_default().trim().to_owned();
        let types = parse_machine_types(&query(&["-machine", "help"])?);
        Ok(Self {
            program,
            version,
            types,
        })
    }

    pub(super) fn newest_machine_type(&self) -> anyhow::Result<&str> {
        let newest = self.types.get(NEWEST_TYPE).and_then(Option::as_deref);
        newest.with_context(|| {
            format!(
                "{} has no machine of type `{NEWEST_TYPE}`: {INSTALL_HINT}",
                self.version
            )
        })
    }

    /// Whether it can emulate this type of machine: QEMU removes old ones.
    pub(crate) fn has_machine_type(&self, machine_type: &str) -> bool {
        self.types.contains_key(machine_type)
    }

    pub(super) async fn start_machine(
        &self,
        spec: &MachineSpec<'_>,
        extra_arguments: &[&str],
    ) -> anyhow::Result<(Child, QmpConnection)> {
        let mut command = Command::new(&self.program);
        command
            .args(MACHINE_ARGUMENTS)
            .args(spec.arguments())
            .args(extra_arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command.stderr(spec.console.stderr_handle()?);
        // Ctrl-C must only reach this program, which then ends the run in the machine.
        command.process_group(0).kill_on_drop(true);
        die_with_parent(&mut command);
        let mut child = command.spawn().context("cannot start the emulator")?;
        let (commands, answers) = (child.stdin.take(), child.stdout.take());
        let (commands, answers) = commands
            .zip(answers)
            .context("the emulator's stdin and stdout are not piped")?;
        match QmpConnection::connect(commands, answers).await {
            Ok(control) => Ok((child, control)),
            Err(error) => {
                child.kill().await?;
                Err(spec
                    .console
                    .error_with_tail(&format!("{}: {error:#}", self.version)))
            }
        }
    }
}

/// A string with all settings that determine a machine's behaviour, apart from its kernel, image
/// and input. It is stored with snapshots, and starts with the machine type.
pub(super) fn describe_settings(machine_type: &str, speed: IcountShift) -> String {
    format!(
        "{machine_type},{OPTIONS} {MACHINE_ARGUMENTS:?} {KERNEL_PARAMETERS} {MEMORY_MIB} {speed:?}"
    )
}

pub(super) fn parse_machine_type(settings: &str) -> &str {
    settings.split(',').next().unwrap_or_default()
}

/// Parses the output of `-machine help`.
fn parse_machine_types(help: &str) -> BTreeMap<String, Option<String>> {
    let parse = |line: &str| {
        let (name, description) = line.split_once(' ')?;
        let alias = description.split_once("(alias of ");
        let alias = alias.and_then(|(_, rest)| rest.split_once(')'));
        Some((name.to_owned(), alias.map(|(name, _)| name.to_owned())))
    };
    help.lines().filter_map(parse).collect()
}

impl MachineSpec<'_> {
    fn arguments(&self) -> Vec<OsString> {
        let with_path = |text: &str, path: &Path| {
            let mut argument = OsString::from(text);
            argument.push(escape_path(path));
            argument
        };
        let memory = format!("{MEMORY_MIB}M");
        let share = if self.keeps_memory { "on" } else { "off" };
        let mut arguments: Vec<OsString> = vec![
            "-machine".into(),
            format!("{},{OPTIONS}", self.machine_type).into(),
            // Without this option, a separate QEMU thread would handle the output, at times that
            // depend on the host.
            "-global".into(),
            "virtio-pci.ioeventfd=off".into(),
            "-m".into(),
            memory.clone().into(),
            "-icount".into(),
            format!(
                "shift={},sleep=off,align=off{}",
                self.speed.0,
                // QEMU cannot save a state while it records.
                if self.keeps_memory { "" } else { RECORD_MODE }
            )
            .into(),
            "-object".into(),
            with_path(
                &format!("memory-backend-file,id=ram,size={memory},share={share},mem-path="),
                self.memory,
            ),
            "-kernel".into(),
            self.kernel.into(),
            "-initrd".into(),
            self.image.into(),
            "-append".into(),
            KERNEL_PARAMETERS.into(),
            "-chardev".into(),
            with_path("file,id=console,append=on,path=", &self.console.path()),
            "-serial".into(),
            "chardev:console".into(),
            "-chardev".into(),
            with_path("file,id=files,path=", self.files),
            "-chardev".into(),
            match self.commands {
                Some(pipe) => with_path("pipe,id=commands,path=", pipe),
                None => "null,id=commands".into(),
            },
        ];
        if let Some(file) = self.work {
            arguments.push("-fw_cfg".into());
            arguments.push(with_path(&format!("name={},file=", work::WORK), file));
        }
        arguments
    }
}

/// Escapes a path in a list of options, where a comma is doubled.
fn escape_path(path: &Path) -> OsString {
    path.to_string_lossy().replace(',', ",,").into()
}

/// A connection to QEMU's control protocol (QMP), over the emulator's standard input and output.
#[derive(Debug)]
pub(super) struct QmpConnection {
    commands: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl QmpConnection {
    /// Connects to an emulator that was just started.
    pub(super) async fn connect(
        commands: ChildStdin,
        answers: ChildStdout,
    ) -> anyhow::Result<Self> {
        let answers = BufReader::new(answers);
        let mut control = Self { commands, answers };
        // QEMU sends a greeting first, and accepts other commands only after this negotiation.
        control.read_message().await?;
        control.execute("qmp_capabilities", json!({})).await?;
        Ok(control)
    }

    pub(super) async fn execute(&mut self, command: &str, arguments: Json) -> anyhow::Result<()> {
        let mut line = json!({ "execute": command, "arguments": arguments }).to_string();
        line.push('\n');
        let sent = self.commands.write_all(line.as_bytes()).await;
        sent.context("cannot send a command to the emulator")?;
        loop {
            let answer = self.read_message().await?;
            if let Some(error) = answer.get("error") {
                let reason = error.get("desc").and_then(Json::as_str).unwrap_or("?");
                bail!("the emulator refused `{command}`: {reason}");
            }
            if answer.get("return").is_some() {
                return Ok(());
            }
        }
    }

    /// Waits for a QMP event with this name whose data `find` accepts, and returns the result of
    /// `find`.
    pub(super) async fn wait_for_event<T>(
        &mut self,
        name: &str,
        find: impl Fn(&Json) -> Option<T>,
    ) -> anyhow::Result<T> {
        loop {
            let event = self.read_message().await?;
            if event.get("event").and_then(Json::as_str) == Some(name)
                && let Some(found) = find(event.get("data").unwrap_or(&Json::Null))
            {
                return Ok(found);
            }
        }
    }

    async fn read_message(&mut self) -> anyhow::Result<Json> {
        let mut line = String::new();
        let read = self.answers.read_line(&mut line).await;
        if read.context("cannot read from the emulator")? == 0 {
            bail!("the emulator exited");
        }
        serde_json::from_str(&line)
            .with_context(|| format!("cannot parse the emulator's message {line:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn emulator(help: &str) -> Emulator {
        Emulator {
            program: PROGRAM.into(),
            version: "QEMU emulator version 12.2.0".into(),
            types: parse_machine_types(help),
        }
    }

    #[test]
    fn new_machines_have_the_type_that_the_emulator_keeps_longest() {
        let emulator = emulator(
            "Supported machines are:\n\
             microvm              microvm (i386)\n\
             pc                   Standard PC (i440FX + PIIX, 1996) (alias of pc-i440fx-12.2)\n\
             pc-i440fx-12.2       Standard PC (i440FX + PIIX, 1996) (default)\n\
             pc-i440fx-7.0        Standard PC (i440FX + PIIX, 1996) (deprecated)\n",
        );
        let newest = emulator.newest_machine_type().unwrap();
        assert_eq!(newest, "pc-i440fx-12.2");
        assert_eq!(
            parse_machine_type(&describe_settings(newest, IcountShift(1))),
            newest
        );
        assert!(emulator.has_machine_type(newest) && emulator.has_machine_type("pc-i440fx-7.0"));
        assert!(!emulator.has_machine_type("pc-i440fx-6.2"));
    }

    #[test]
    fn a_missing_machine_type_is_reported() {
        let outcome = emulator("microvm              microvm (i386)\n");
        let outcome = outcome.newest_machine_type().unwrap_err().to_string();
        assert!(
            outcome.contains("`pc`") && outcome.contains(INSTALL_HINT),
            "{outcome}"
        );
    }
}
