//! The machine code that stands in for the vDSO's clock functions.
//!
//! It is position-independent and calls only the kernel. By the C calling convention of x86-64 it
//! may overwrite rax, rcx, rdx, rsi, rdi and r8 to r11; a system call overwrites rax, rcx and r11.
//! Words of the page are addressed by their offsets, see [`page`](super::page).
#![expect(
    unsafe_code,
    reason = "defines assembly, which is only copied into other processes and never runs in this one"
)]

use std::arch::global_asm;

global_asm!(
    ".pushsection .rodata.tribunal_stub, \"a\", @progbits",
    ".globl tribunal_stub_begin, tribunal_stub_clock_gettime, tribunal_stub_gettimeofday",
    ".globl tribunal_stub_time, tribunal_stub_end",
    ".hidden tribunal_stub_begin, tribunal_stub_clock_gettime, tribunal_stub_gettimeofday",
    ".hidden tribunal_stub_time, tribunal_stub_end",
    ".balign 16",
    "tribunal_stub_begin:",
    // The address of the page; filled in for each process.
    ".quad 0",
    // int clock_gettime(edi: clock, rsi: struct timespec *)
    "tribunal_stub_clock_gettime:",
    "    mov r8, qword ptr [rip + tribunal_stub_begin]",
    // Begins again until the page's sequence number is even, and unchanged afterwards. So the time is
    // never later than the end of the skew that is added to it.
    "2:  mov r9, qword ptr [r8]",
    "    test r9b, 1",
    "    jnz 7f",
    "    mov eax, 228",
    "    syscall",
    "    test eax, eax",
    "    jnz 9f",
    "    cmp edi, {clock_count}",
    "    jae 9f",
    "    mov eax, edi",
    "    shl eax, 6",
    "    add rax, r8",
    // The kept offset, the offset, the drift, the origin and the half period.
    "    mov rcx, qword ptr [rax + 64]",
    "    mov qword ptr [rsp - 8], rcx",
    "    mov r10, qword ptr [rax + 72]",
    "    mov r11, qword ptr [rax + 80]",
    "    mov rdx, qword ptr [rax + 88]",
    "    mov rcx, qword ptr [rax + 96]",
    "    cmp r9, qword ptr [r8]",
    "    jne 2b",
    // r9: the machine's time in nanoseconds. rdi: the time since the skew began.
    "    imul r9, qword ptr [rsi], 1000000000",
    "    add r9, qword ptr [rsi + 8]",
    "    mov rdi, r9",
    "    sub rdi, rdx",
    // A strobing skew alternates: during every second half period, the offset is 0.
    "    test rcx, rcx",
    "    jz 4f",
    "    mov rax, rdi",
    "    cqo",
    "    idiv rcx",
    "    test al, 1",
    "    jz 4f",
    "    xor r10d, r10d",
    "4:  mov rax, rdi",
    "    imul r11",
    "    mov ecx, 1000000000",
    "    idiv rcx",
    "    add r10, rax",
    "    jz 5f",
    // Stores the applied skew and counts this clock reading, for the controller to read.
    "    mov qword ptr [r8 + 16], r10",
    "    lock inc qword ptr [r8 + 8]",
    "5:  lea rax, [r9 + r10]",
    "    add rax, qword ptr [rsp - 8]",
    "    cqo",
    "    idiv rcx",
    "    test rdx, rdx",
    "    jns 6f",
    "    add rdx, rcx",
    "    dec rax",
    "6:  mov qword ptr [rsi], rax",
    "    mov qword ptr [rsi + 8], rdx",
    "    xor eax, eax",
    "9:  ret",
    "7:  pause",
    "    jmp 2b",
    // int gettimeofday(rdi: struct timeval *, rsi: struct timezone *)
    "tribunal_stub_gettimeofday:",
    "    push rdi",
    "    test rsi, rsi",
    "    jz 2f",
    "    xor edi, edi",
    "    mov eax, 96",
    "    syscall",
    "2:  mov rsi, qword ptr [rsp]",
    "    xor eax, eax",
    "    test rsi, rsi",
    "    jz 3f",
    "    xor edi, edi",
    "    call tribunal_stub_clock_gettime",
    "    test eax, eax",
    "    jnz 3f",
    // Nanoseconds become microseconds.
    "    mov rdi, qword ptr [rsp]",
    "    mov rax, qword ptr [rdi + 8]",
    "    xor edx, edx",
    "    mov ecx, 1000",
    "    div rcx",
    "    mov qword ptr [rdi + 8], rax",
    "    xor eax, eax",
    "3:  pop rdi",
    "    ret",
    // time_t time(rdi: time_t *)
    "tribunal_stub_time:",
    "    push rdi",
    "    sub rsp, 16",
    "    xor edi, edi",
    "    mov rsi, rsp",
    "    call tribunal_stub_clock_gettime",
    "    mov rax, qword ptr [rsp]",
    "    add rsp, 16",
    "    pop rdi",
    "    test rdi, rdi",
    "    jz 2f",
    "    mov qword ptr [rdi], rax",
    "2:  ret",
    "tribunal_stub_end:",
    ".popsection",
    clock_count = const super::node_time::CLOCK_COUNT,
);

// SAFETY: each is a label in the read-only section above, never written to.
unsafe extern "C" {
    safe static tribunal_stub_begin: u8;
    safe static tribunal_stub_clock_gettime: u8;
    safe static tribunal_stub_gettimeofday: u8;
    safe static tribunal_stub_time: u8;
    safe static tribunal_stub_end: u8;
}

/// The name of each function in a vDSO, and the offset of its replacement in the stub.
pub(super) fn entry_points() -> [(&'static str, usize); 3] {
    [
        (
            "__vdso_clock_gettime",
            label_offset(&tribunal_stub_clock_gettime),
        ),
        (
            "__vdso_gettimeofday",
            label_offset(&tribunal_stub_gettimeofday),
        ),
        ("__vdso_time", label_offset(&tribunal_stub_time)),
    ]
}

fn label_offset(label: &u8) -> usize {
    (&raw const *label).addr() - (&raw const tribunal_stub_begin).addr()
}

/// The offset of a `syscall` instruction in the stub.
pub(super) fn syscall_offset() -> Option<usize> {
    machine_code()
        .windows(2)
        .position(|pair| pair == [0x0f, 0x05])
}

pub(super) fn machine_code() -> &'static [u8] {
    // SAFETY: both labels are in the same section, the end follows the start, and the bytes between
    // them are initialized and never change.
    unsafe {
        std::slice::from_raw_parts(
            &raw const tribunal_stub_begin,
            label_offset(&tribunal_stub_end),
        )
    }
}
