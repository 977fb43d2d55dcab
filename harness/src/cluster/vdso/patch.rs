//! Stops a process at its exec (ptrace(2)), maps a page into it, patches its vDSO, and continues
//! it.
//!
//! This is possible only at exec: later, a thread might be inside a function that is overwritten.
//! If anything fails, the process continues with the clocks of the machine.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;

use nix::errno::Errno;
use nix::sys::ptrace;
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, WaitStatus, waitid};
use nix::unistd::{Pid, gettid};
use tribunal_nemesis::context::clocks::Skew;

use super::page::ClockControl;
use super::stub;

const IMAGE_BYTES_MAX: u64 = 1 << 16;
const PAGE_BYTES: u64 = 4096;
/// The system call number of `mmap`, followed by its flags for an anonymous page that forked
/// processes share.
const SYS_MMAP: u64 = 9;
const READ_WRITE: u64 = 0x3;
const SHARED_ANONYMOUS: u64 = 0x21;
/// System call results from this value up are negated error numbers.
const FIRST_ERROR: u64 = (-4095_i64).cast_unsigned();
/// The opcode of `jmp rel32`.
const JUMP_OPCODE: u8 = 0xe9;

/// Wait flags that report a stop or an exit without consuming the status, so that tokio can still
/// reap the process.
const PEEK_FLAGS: WaitPidFlag = WaitPidFlag::WEXITED
    .union(WaitPidFlag::WSTOPPED)
    .union(WaitPidFlag::WNOWAIT);

/// Called between fork and exec, to make the process stop at its exec. [`patch_clocks`] detects a
/// failure.
pub(crate) fn request_tracing() {
    let _ = ptrace::traceme();
}

/// Patches a process that has requested tracing, and resumes it. `skew` applies from its first
/// instruction. Must be called by the thread that started the process.
///
/// # Errors
/// The reason why its clocks cannot be skewed. The process runs anyway.
pub(crate) fn patch_clocks(pid: u32, skew: Option<&Skew>) -> Result<ClockControl, String> {
    if tracer_thread_id(pid) != u32::try_from(gettid().as_raw()).ok() {
        return Err("the kernel or a sandbox refuses ptrace".into());
    }
    let process = Pid::from_raw(i32::try_from(pid).map_err(|e| e.to_string())?);
    await_exec(process)?;
    let patched = install_stub(pid, process).and_then(|clocks| {
        if skew.is_some() {
            clocks.set(skew)?;
        }
        Ok(clocks)
    });
    // Passing `None` suppresses the SIGTRAP that stopped the process at its exec.
    ptrace::detach(process, None).map_err(|e| format!("cannot detach from process {pid}: {e}"))?;
    patched
}

/// The id of the thread that traces a process, or 0 if it is not traced.
fn tracer_thread_id(pid: u32) -> Option<u32> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).ok()?;
    let line = status
        .lines()
        .find_map(|line| line.strip_prefix("TracerPid:"))?;
    line.trim().parse().ok()
}

/// Waits until the process stops at its exec, and passes earlier signals on.
fn await_exec(process: Pid) -> Result<(), String> {
    loop {
        match waitid(Id::Pid(process), PEEK_FLAGS) {
            Ok(WaitStatus::PtraceEvent(_, Signal::SIGTRAP, _)) => return Ok(()),
            Ok(WaitStatus::PtraceEvent(_, other, _)) => {
                ptrace::cont(process, other).map_err(|e| e.to_string())?;
            }
            Err(Errno::EINTR) => {}
            Ok(ended) => return Err(format!("the process exited before exec: {ended:?}")),
            Err(e) => return Err(format!("cannot wait for process {process}: {e}")),
        }
    }
}

/// Writes the stub into the stopped process's vDSO, and redirects the clock functions to it.
fn install_stub(pid: u32, process: Pid) -> Result<ClockControl, String> {
    let failed = |action: &str, e: io::Error| format!("cannot {action} of process {pid}: {e}");
    let memory = OpenOptions::new()
        .read(true)
        .write(true)
        .open(format!("/proc/{pid}/mem"))
        .map_err(|e| failed("open the memory", e))?;
    let (start, image) = read_vdso(pid, &memory).map_err(|e| failed("read the vDSO", e))?;
    let image = VdsoImage(&image);
    let stub_offset = image
        .find_padding(stub::machine_code().len())
        .ok_or("the vDSO of this kernel has no room for a stub")?;
    let mut jumps = Vec::new();
    for (name, entry) in stub::entry_points() {
        let from = image
            .function_offset(name)
            .ok_or_else(|| format!("the vDSO of this kernel has no {name}"))?;
        // The distance is relative to the end of the 5-byte jump.
        let distance = (stub_offset + entry) as i64 - (from as i64 + 5);
        let distance = i32::try_from(distance).map_err(|e| e.to_string())?;
        let mut jump = vec![JUMP_OPCODE];
        jump.extend(distance.to_le_bytes());
        jumps.push((from, jump));
    }
    let write = |offset: usize, bytes: &[u8]| {
        memory
            .write_all_at(bytes, start + offset as u64)
            .map_err(|e| failed("change the vDSO", e))
    };
    write(stub_offset, stub::machine_code())?;
    let system_call = stub::syscall_offset().ok_or("the stub has no syscall instruction")?;
    let page = map_page(process, start + (stub_offset + system_call) as u64)?;
    write(stub_offset, &page.to_le_bytes())?;
    // Write the jumps last, so that an earlier failure leaves the original functions intact.
    for (from, jump) in jumps {
        write(from, &jump)?;
    }
    Ok(ClockControl::new(pid, memory, page))
}

/// Returns the start address and the contents of a process's vDSO.
fn read_vdso(pid: u32, memory: &File) -> io::Result<(u64, Vec<u8>)> {
    let maps = std::fs::read_to_string(format!("/proc/{pid}/maps"))?;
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

/// Makes the stopped process call `mmap` through the `syscall` instruction at `syscall_address`,
/// and returns the new page's address.
fn map_page(process: Pid, syscall_address: u64) -> Result<u64, String> {
    let failed = |e: Errno| format!("cannot map a page in process {process}: {e}");
    let saved = ptrace::getregs(process).map_err(failed)?;
    let mut call = saved;
    call.rip = syscall_address;
    // Keeps the kernel from treating the registers as an interrupted system call to restart.
    call.orig_rax = u64::MAX;
    call.rax = SYS_MMAP;
    (call.rdi, call.rsi, call.rdx) = (0, PAGE_BYTES, READ_WRITE);
    (call.r10, call.r8, call.r9) = (SHARED_ANONYMOUS, u64::MAX, 0);
    ptrace::setregs(process, call).map_err(failed)?;
    let stepped =
        single_step(process).and_then(|deferred| Ok((ptrace::getregs(process)?.rax, deferred)));
    // The process must continue where it was, even if this failed.
    ptrace::setregs(process, saved).map_err(failed)?;
    let (page, deferred) = stepped.map_err(failed)?;
    if let Some(signal) = deferred {
        kill(process, signal).map_err(failed)?;
    }
    match page {
        FIRST_ERROR.. => Err(failed(Errno::from_raw(
            i32::try_from(page.cast_signed().unsigned_abs()).unwrap_or(0),
        ))),
        page => Ok(page),
    }
}

/// Executes one instruction of the stopped process. Returns a signal that arrived meanwhile, which
/// the caller must resend.
fn single_step(process: Pid) -> nix::Result<Option<Signal>> {
    let mut deferred = None;
    loop {
        ptrace::step(process, None)?;
        match waitid(Id::Pid(process), PEEK_FLAGS)? {
            WaitStatus::PtraceEvent(_, Signal::SIGTRAP, _) => return Ok(deferred),
            WaitStatus::PtraceEvent(_, other, _) => deferred = Some(other),
            _ => return Err(Errno::ESRCH),
        }
    }
}

/// The type of a section that holds dynamic symbols.
const SHT_DYNSYM: u32 = 11;
const SECTION_BYTES: usize = 64;
const SYMBOL_BYTES: usize = 24;
/// The length of a jump instruction. A shorter function cannot be patched.
const JUMP_BYTES: u64 = 5;

/// A vDSO in memory: an ELF shared object of a page or two (System V ABI, chapter 4).
#[derive(Debug)]
struct VdsoImage<'a>(&'a [u8]);

struct ElfSection {
    kind: u32,
    offset: usize,
    size: usize,
    link: usize,
}

impl VdsoImage<'_> {
    fn function_offset(&self, name: &str) -> Option<usize> {
        let symbols = self
            .sections()?
            .find(|section| section.kind == SHT_DYNSYM)?;
        let names = self.sections()?.nth(symbols.link)?;
        let names = self
            .0
            .get(names.offset..names.offset.checked_add(names.size)?)?;
        let symbols = self
            .0
            .get(symbols.offset..symbols.offset.checked_add(symbols.size)?)?;
        let symbol = symbols.chunks_exact(SYMBOL_BYTES).find(|symbol| {
            let offset = read_le_integer(symbol, 0, 4).unwrap_or(0) as usize;
            names
                .get(offset..)
                .and_then(|rest| rest.split(|byte| *byte == 0).next())
                == Some(name.as_bytes())
        })?;
        let (value, size) = (
            read_le_integer(symbol, 8, 8)?,
            read_le_integer(symbol, 16, 8)?,
        );
        let offset = usize::try_from(value.checked_sub(self.lowest_address()?)?).ok()?;
        (size >= JUMP_BYTES && offset < self.0.len()).then_some(offset)
    }

    /// Returns the offset of `length` unused zero bytes in the padding at the end of the vDSO,
    /// aligned to 16 bytes. The end of the used part is not known exactly, so at least 16 bytes
    /// stay free after the last non-zero byte.
    fn find_padding(&self, length: usize) -> Option<usize> {
        let used = self.0.iter().rposition(|byte| *byte != 0)? + 1;
        let from = used.checked_add(16)?.next_multiple_of(16);
        (from.checked_add(length)? <= self.0.len()).then_some(from)
    }

    fn sections(&self) -> Option<impl Iterator<Item = ElfSection>> {
        let from = usize::try_from(read_le_integer(self.0, 0x28, 8)?).ok()?;
        let count = read_le_integer(self.0, 0x3c, 2)? as usize;
        let headers = self.0.get(from..from.checked_add(count * SECTION_BYTES)?)?;
        (self.0.starts_with(b"\x7fELF\x02\x01")).then(|| {
            headers.chunks_exact(SECTION_BYTES).map(|header| {
                let field =
                    |offset, bytes| read_le_integer(header, offset, bytes).unwrap_or(0) as usize;
                ElfSection {
                    kind: field(4, 4) as u32,
                    offset: field(24, 8),
                    size: field(32, 8),
                    link: field(40, 4),
                }
            })
        })
    }

    /// The address to which symbols are relative: that of the first program header.
    fn lowest_address(&self) -> Option<u64> {
        let header = usize::try_from(read_le_integer(self.0, 0x20, 8)?).ok()?;
        read_le_integer(self.0, header.checked_add(16)?, 8)
    }
}

fn read_le_integer(bytes: &[u8], offset: usize, size: usize) -> Option<u64> {
    let bytes = bytes.get(offset..offset.checked_add(size)?)?;
    Some(
        bytes
            .iter()
            .rev()
            .fold(0, |number, byte| number << 8 | u64::from(*byte)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nothing_is_found_in_an_invalid_image() {
        for bytes in [&[][..], &[0; 8192], &[0xff; 8192], b"\x7fELF\x02\x01"] {
            assert_eq!(VdsoImage(bytes).function_offset("__vdso_time"), None);
        }
        assert_eq!(VdsoImage(&[0; 64]).find_padding(1), None);
        assert_eq!(VdsoImage(&[1; 64]).find_padding(1), None);
    }

    #[test]
    fn padding_is_behind_all_used_bytes_and_large_enough() {
        let mut bytes = [0; 256];
        bytes[100] = 1;
        assert_eq!(VdsoImage(&bytes).find_padding(128), Some(128));
        assert_eq!(VdsoImage(&bytes).find_padding(129), None);
    }
}
