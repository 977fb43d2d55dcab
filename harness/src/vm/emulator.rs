//! QEMU, an installed program: starts the machine, and controls it by QMP, JSON lines.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use anyhow::{Context as _, bail};
use serde_json::{Value as Json, json};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tribunal_targets::program;

use super::console::Console;
use super::work;
use crate::program::child::die_with_parent;

const PROGRAM: &str = "qemu-system-x86_64";
/// Advice if it is missing.
const INSTALL: &str = "install QEMU, such as with `apt-get install qemu-system-x86`";

/// QEMU's alias for its newest type of machine. A saved state only fits the type for which the
/// alias stands, which QEMU supports for six years.
const NEWEST_TYPE: &str = "pc";
const OPTIONS: &str = "usb=off,hpet=off,memory-backend=ram";
/// In MiB. The host only provides the memory that is used.
const MEMORY_MIB: u32 = 2048;
/// The devices. What they do depends on the executed instructions only.
const MACHINE: [&str; 30] = [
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
    // Since threads take turns, input by `-serial` would wait for ever.
    "-device",
    "isa-serial,chardev=commands",
];
/// Makes the threads of QEMU take turns, as they do while it records. Otherwise, idle time may be
/// skipped before the last instructions are counted, which is common on a busy host.
const TAKE_TURNS: &str = ",rr=record,rrfile=/dev/null";
/// Parameters of the kernel. Those after `--` are for the first process. With programs at fixed
/// addresses, QEMU translates code that processes share only once.
const KERNEL: &str = "console=ttyS0 quiet norandmaps random.trust_cpu=off panic=-1 tsc=reliable \
                      mitigations=off thash_entries=1024 rdinit=/tribunal/program -- guest nokaslr";

/// The duration of an instruction: 2 to the power of this, in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IcountShift(pub(crate) u8);

#[derive(Clone, Debug)]
pub(crate) struct Emulator {
    program: PathBuf,
    /// As QEMU prints it.
    pub(crate) version: String,
    /// The types of machines that it supports, with the type for which each alias stands.
    types: BTreeMap<String, Option<String>>,
}

pub(super) struct MachineSpec<'a> {
    pub(super) kernel: &'a Path,
    pub(super) image: &'a Path,
    pub(super) machine_type: &'a str,
    /// Holds the memory of the machine.
    pub(super) memory: &'a Path,
    pub(super) speed: IcountShift,
    /// Whether writes to the machine's memory change that file.
    pub(super) keeps_memory: bool,
    pub(super) console: &'a Console,
    pub(super) files: &'a Path,
    /// A pipe from which the guest reads lines.
    pub(super) commands: Option<&'a Path>,
    /// The file with the work for the guest.
    pub(super) work: Option<&'a Path>,
}

impl Emulator {
    /// Fails if QEMU is not installed, and says how to install it.
    pub(crate) fn find() -> anyhow::Result<Self> {
        if cfg!(not(all(target_os = "linux", target_arch = "x86_64"))) {
            bail!("the deterministic machine needs Linux on x86-64");
        }
        let program = program::find(PROGRAM).ok();
        let program = program.with_context(|| format!("{PROGRAM} is missing: {INSTALL}"))?;
        let ask = |arguments: &[&str]| {
            let said = std::process::Command::new(&program)
                .args(arguments)
                .output();
            let said =
                said.with_context(|| format!("cannot start {}: {INSTALL}", program.display()));
            said.map(|said| String::from_utf8_lossy(&said.stdout).into_owned())
        };
        let version = ask(&["--version"])?;
        let version = version.lines().next().unwrap_or_default().trim().to_owned();
        let types = parse_types(&ask(&["-machine", "help"])?);
        Ok(Self {
            program,
            version,
            types,
        })
    }

    pub(super) fn newest_type(&self) -> anyhow::Result<&str> {
        let newest = self.types.get(NEWEST_TYPE).and_then(Option::as_deref);
        newest.with_context(|| {
            format!(
                "{} has no machine of type `{NEWEST_TYPE}`: {INSTALL}",
                self.version
            )
        })
    }

    /// Whether it can emulate this type of machine: QEMU removes old ones.
    pub(crate) fn has_type(&self, machine_type: &str) -> bool {
        self.types.contains_key(machine_type)
    }

    pub(super) async fn start(
        &self,
        parts: &MachineSpec<'_>,
        more: &[&str],
    ) -> anyhow::Result<(Child, QmpConnection)> {
        let mut command = Command::new(&self.program);
        command.args(MACHINE).args(parts.arguments()).args(more);
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command.stderr(parts.console.complaints()?);
        // Ctrl-C must only reach this program, which then ends the run in the machine.
        command.process_group(0).kill_on_drop(true);
        die_with_parent(&mut command);
        let mut child = command.spawn().context("cannot start the emulator")?;
        let (commands, answers) = (child.stdin.take(), child.stdout.take());
        let (commands, answers) = commands.zip(answers).context("the emulator has no pipes")?;
        match QmpConnection::begin(commands, answers).await {
            Ok(control) => Ok((child, control)),
            Err(error) => {
                child.kill().await?;
                Err(parts
                    .console
                    .last_words(&format!("{}: {error:#}", self.version)))
            }
        }
    }
}

/// Everything besides the kernel, the image and the input that decides what a machine does. It is
/// stored with saved machines. [`machine_type`] depends on its beginning.
pub(super) fn settings(machine_type: &str, speed: IcountShift) -> String {
    format!("{machine_type},{OPTIONS} {MACHINE:?} {KERNEL} {MEMORY_MIB} {speed:?}")
}

pub(super) fn machine_type(settings: &str) -> &str {
    settings.split(',').next().unwrap_or_default()
}

/// Parses the output of `-machine help`.
fn parse_types(help: &str) -> BTreeMap<String, Option<String>> {
    let parse = |line: &str| {
        let (name, about) = line.split_once(' ')?;
        let alias = about.split_once("(alias of ");
        let alias = alias.and_then(|(_, rest)| rest.split_once(')'));
        Some((name.to_owned(), alias.map(|(name, _)| name.to_owned())))
    };
    help.lines().filter_map(parse).collect()
}

impl MachineSpec<'_> {
    fn arguments(&self) -> Vec<OsString> {
        let with = |text: &str, path: &Path| {
            let mut word = OsString::from(text);
            word.push(escaped(path));
            word
        };
        let memory = format!("{MEMORY_MIB}M");
        let share = if self.keeps_memory { "on" } else { "off" };
        let mut words: Vec<OsString> = vec![
            "-machine".into(),
            format!("{},{OPTIONS}", self.machine_type).into(),
            // Otherwise a thread handles the output at times that depend on the host.
            "-global".into(),
            "virtio-pci.ioeventfd=off".into(),
            "-m".into(),
            memory.clone().into(),
            "-icount".into(),
            format!(
                "shift={},sleep=off,align=off{}",
                self.speed.0,
                // QEMU cannot save a state while it records.
                if self.keeps_memory { "" } else { TAKE_TURNS }
            )
            .into(),
            "-object".into(),
            with(
                &format!("memory-backend-file,id=ram,size={memory},share={share},mem-path="),
                self.memory,
            ),
            "-kernel".into(),
            self.kernel.into(),
            "-initrd".into(),
            self.image.into(),
            "-append".into(),
            KERNEL.into(),
            "-chardev".into(),
            with("file,id=console,append=on,path=", &self.console.path()),
            "-serial".into(),
            "chardev:console".into(),
            "-chardev".into(),
            with("file,id=files,path=", self.files),
            "-chardev".into(),
            match self.commands {
                Some(pipe) => with("pipe,id=commands,path=", pipe),
                None => "null,id=commands".into(),
            },
        ];
        if let Some(file) = self.work {
            words.push("-fw_cfg".into());
            words.push(with(&format!("name={},file=", work::WORK), file));
        }
        words
    }
}

/// Escapes a path in a list of options, where a comma is doubled.
fn escaped(path: &Path) -> OsString {
    path.to_string_lossy().replace(',', ",,").into()
}

/// Standard input and output of the emulator.
#[derive(Debug)]
pub(super) struct QmpConnection {
    commands: ChildStdin,
    answers: BufReader<ChildStdout>,
}

impl QmpConnection {
    /// Connects to an emulator that was just started.
    pub(super) async fn begin(commands: ChildStdin, answers: ChildStdout) -> anyhow::Result<Self> {
        let answers = BufReader::new(answers);
        let mut control = Self { commands, answers };
        control.next().await?;
        control.order("qmp_capabilities", json!({})).await?;
        Ok(control)
    }

    pub(super) async fn order(&mut self, command: &str, arguments: Json) -> anyhow::Result<()> {
        let mut line = json!({ "execute": command, "arguments": arguments }).to_string();
        line.push('\n');
        let sent = self.commands.write_all(line.as_bytes()).await;
        sent.context("the emulator takes no commands")?;
        loop {
            let answer = self.next().await?;
            if let Some(error) = answer.get("error") {
                let why = error.get("desc").and_then(Json::as_str).unwrap_or("?");
                bail!("the emulator refused `{command}`: {why}");
            }
            if answer.get("return").is_some() {
                return Ok(());
            }
        }
    }

    /// Waits for an event with this name in whose data `find` finds something.
    pub(super) async fn event<T>(
        &mut self,
        name: &str,
        find: impl Fn(&Json) -> Option<T>,
    ) -> anyhow::Result<T> {
        loop {
            let event = self.next().await?;
            if event.get("event").and_then(Json::as_str) == Some(name)
                && let Some(found) = find(event.get("data").unwrap_or(&Json::Null))
            {
                return Ok(found);
            }
        }
    }

    async fn next(&mut self) -> anyhow::Result<Json> {
        let mut line = String::new();
        let read = self.answers.read_line(&mut line).await;
        if read.context("the emulator does not answer")? == 0 {
            bail!("the emulator ended");
        }
        serde_json::from_str(&line).with_context(|| format!("the emulator says {line:?}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn emulator(help: &str) -> Emulator {
        Emulator {
            program: PROGRAM.into(),
            version: "QEMU emulator version 12.2.0".into(),
            types: parse_types(help),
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
        let newest = emulator.newest_type().unwrap();
        assert_eq!(newest, "pc-i440fx-12.2");
        assert_eq!(machine_type(&settings(newest, IcountShift(1))), newest);
        assert!(emulator.has_type(newest) && emulator.has_type("pc-i440fx-7.0"));
        assert!(!emulator.has_type("pc-i440fx-6.2"));
    }

    #[test]
    fn an_emulator_without_such_a_machine_is_named() {
        let why = emulator("microvm              microvm (i386)\n");
        let why = why.newest_type().unwrap_err().to_string();
        assert!(why.contains("`pc`") && why.contains(INSTALL), "{why}");
    }
}
