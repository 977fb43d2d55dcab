//! Patches the vDSO of a process that is stopped at its exec, and maps a page into the process.
//!
//! This is possible only at exec: later, a thread might be inside a function that is overwritten.
//! The process makes three system calls for the page: `memfd_create`, `mmap` and `close`. The patch
//! advances one stop at a time and never waits, so the process may be paused or killed in between.
//! A new program has no signal handlers, so none of its code runs before the patch is complete. If
//! anything fails, the process continues with the clocks of the machine.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;

use nix::errno::Errno;
use nix::libc::{self, user_regs_struct};
use nix::sys::ptrace;

use super::control::ClockControl;
use super::elf::VdsoImage;
use super::page::{ClockPage, PAGE_BYTES, PAGE_NAME};
use super::stub;
use super::timed_call::write_arguments;
use super::tracee::Tracee;

const IMAGE_BYTES_MAX: u64 = 1 << 16;
/// System call results from this value up are negated error numbers.
const FIRST_ERROR: u64 = (-4095_i64).cast_unsigned();
/// The opcode of `jmp rel32`.
const JUMP_OPCODE: u8 = 0xe9;
/// How far below the stack pointer the page's name is written. That part of the stack is unused.
const NAME_DISTANCE: u64 = 64;

/// The system call whose result the patch waits for.
#[derive(Clone, Copy)]
enum PatchStep {
    Exec,
    CreateFile,
    MapFile { descriptor: u64 },
    CloseFile,
}

/// A patch in progress.
pub(super) struct VdsoPatch {
    process: Tracee,
    memory: File,
    stub_address: u64,
    syscall_address: u64,
    /// The jumps to the stub, each with its address.
    jumps: Vec<(u64, Vec<u8>)>,
    step: PatchStep,
    /// Whether the next stop is the entry to a system call, not its exit.
    is_before_entry: bool,
    /// The registers with which the program starts.
    start_registers: Option<user_regs_struct>,
    outcome: Result<(), String>,
}

impl VdsoPatch {
    /// Writes the stub into the vDSO, where nothing uses it yet.
    pub(super) fn begin(process: Tracee) -> Result<Self, String> {
        let memory = open_for_update(&format!("/proc/{}/mem", process.0))
            .map_err(|e| format!("cannot open its memory: {e}"))?;
        let (start, image) =
            read_vdso(process.0, &memory).map_err(|e| format!("cannot read its vDSO: {e}"))?;
        let image = VdsoImage(&image);
        let stub_offset = image
            .find_padding(stub::machine_code().len())
            .ok_or("the vDSO of this kernel has no room for a stub")?;
        let mut jumps = Vec::new();
        for (name, entry) in stub::entry_points() {
            let from = image
                .function_offset(name)
                .ok_or_else(|| format!("its vDSO has no 64-bit {name}"))?;
            // The distance is relative to the end of the 5-byte jump.
            let distance = (stub_offset + entry) as i64 - (from as i64 + 5);
            let distance = i32::try_from(distance).map_err(|e| e.to_string())?;
            let mut jump = vec![JUMP_OPCODE];
            jump.extend(distance.to_le_bytes());
            jumps.push((start + from as u64, jump));
        }
        let syscall = stub::syscall_offset().ok_or("the stub has no syscall instruction")?;
        let stub_address = start + stub_offset as u64;
        let patch = Self {
            process,
            memory,
            stub_address,
            syscall_address: stub_address + syscall as u64,
            jumps,
            step: PatchStep::Exec,
            is_before_entry: false,
            start_registers: None,
            outcome: Ok(()),
        };
        patch.write(stub_address, stub::machine_code())?;
        Ok(patch)
    }

    /// Handles a stop at the entry to or exit from a system call. Returns the outcome once the
    /// process is back at its first instruction.
    pub(super) fn advance(&mut self, clocks: &ClockControl) -> Option<Result<(), String>> {
        if std::mem::take(&mut self.is_before_entry) {
            return None;
        }
        let outcome = match self.start_next_call(clocks) {
            Ok(true) => return None,
            Ok(false) => self.outcome.clone(),
            Err(reason) => Err(reason),
        };
        if let Some(registers) = self.start_registers {
            // This fails only if the process was killed.
            let _ = ptrace::setregs(self.process.pid(), registers);
        }
        Some(outcome)
    }

    /// Uses the result of the last system call, and prepares the next. Returns false if none is left.
    fn start_next_call(&mut self, clocks: &ClockControl) -> Result<bool, String> {
        let failed = |e: Errno| format!("cannot map a page into it: {e}");
        let mut registers = ptrace::getregs(self.process.pid()).map_err(failed)?;
        let result = match registers.rax {
            error @ FIRST_ERROR.. => Err(failed(Errno::from_raw(error.wrapping_neg() as i32))),
            value => Ok(value),
        };
        let (step, number, arguments) = match self.step {
            PatchStep::Exec => {
                self.start_registers = Some(registers);
                let name = registers.rsp.wrapping_sub(NAME_DISTANCE);
                self.write(name, format!("{PAGE_NAME}\0").as_bytes())?;
                let flags = u64::from(libc::MFD_CLOEXEC | libc::MFD_ALLOW_SEALING);
                let arguments = [name, flags, 0, 0, 0, 0];
                (PatchStep::CreateFile, libc::SYS_memfd_create, arguments)
            }
            PatchStep::CreateFile => {
                let descriptor = result?;
                let access = (libc::PROT_READ | libc::PROT_WRITE) as u64;
                let flags = libc::MAP_SHARED as u64;
                let arguments = [0, PAGE_BYTES, access, flags, descriptor, 0];
                (PatchStep::MapFile { descriptor }, libc::SYS_mmap, arguments)
            }
            PatchStep::MapFile { descriptor } => {
                // The descriptor must be closed even after a failure.
                self.outcome = result.and_then(|page| self.activate(page, descriptor, clocks));
                let arguments = [descriptor, 0, 0, 0, 0, 0];
                (PatchStep::CloseFile, libc::SYS_close, arguments)
            }
            PatchStep::CloseFile => return Ok(false),
        };
        registers.rip = self.syscall_address;
        // Keeps the kernel from treating the registers as an interrupted system call to restart.
        registers.orig_rax = u64::MAX;
        registers.rax = number.cast_unsigned();
        write_arguments(&mut registers, arguments);
        ptrace::setregs(self.process.pid(), registers).map_err(failed)?;
        (self.step, self.is_before_entry) = (step, true);
        Ok(true)
    }

    /// Hands the mapped page to `clocks`, and redirects the clock functions to the stub.
    fn activate(&self, address: u64, descriptor: u64, clocks: &ClockControl) -> Result<(), String> {
        let page = open_for_update(&format!("/proc/{}/fd/{descriptor}", self.process.0))
            .and_then(ClockPage::new)
            .map_err(|e| format!("cannot open its page: {e}"))?;
        clocks.add_page(self.process.0, page)?;
        self.write(self.stub_address, &address.to_le_bytes())?;
        // Write the jumps last, so that an earlier failure leaves the original functions intact.
        let mut jumps = self.jumps.iter();
        jumps.try_for_each(|(from, jump)| self.write(*from, jump))
    }

    fn write(&self, address: u64, bytes: &[u8]) -> Result<(), String> {
        let written = self.memory.write_all_at(bytes, address);
        written.map_err(|e| format!("cannot write to its memory: {e}"))
    }
}

fn open_for_update(path: &str) -> io::Result<File> {
    OpenOptions::new().read(true).write(true).open(path)
}

/// Returns the start address and the contents of a process's vDSO.
fn read_vdso(pid: u32, memory: &File) -> io::Result<(u64, Vec<u8>)> {
    let maps = std::fs::read(format!("/proc/{pid}/maps"))?;
    let maps = String::from_utf8_lossy(&maps);
    let line = maps.lines().find(|line| line.ends_with("[vdso]"));
    let range = line.and_then(|line| line.split(' ').next()?.split_once('-'));
    let parsed = range.and_then(|(from, to)| {
        let from = u64::from_str_radix(from, 16).ok()?;
        let bytes = u64::from_str_radix(to, 16).ok()?.checked_sub(from)?;
        (bytes <= IMAGE_BYTES_MAX).then_some((from, bytes as usize))
    });
    let (start, bytes) = parsed.ok_or_else(|| io::Error::other("the process has no vDSO"))?;
    let mut image = vec![0; bytes];
    memory.read_exact_at(&mut image, start)?;
    Ok((start, image))
}
