//! The devices through which the machine reaches the host.

/// The device from which the guest reads the shell's tools. The host adds it, and the terminal
/// device below, when the run is paused.
pub(super) const TOOLS: &str = "/dev/vport0p2";
pub(super) const TERMINAL: &str = "/dev/hvc0";
/// The console, to which the guest writes.
pub(super) const CONSOLE: &str = "/dev/ttyS0";
/// The port to which the guest writes the archive of its files.
pub(super) const FILES: &str = "/dev/vport0p1";
/// I/O port: writing [`FREEZE`] to it stops the machine after that instruction.
pub(super) const FREEZE_PORT: u16 = 0x505;
pub(super) const FREEZE: u8 = 1;
/// The selector I/O port of QEMU's `fw_cfg` device. Writing a number to it selects a value, whose
/// bytes are then read from the port [`BYTES`].
pub(super) const SELECTOR: u16 = 0x510;
pub(super) const BYTES: u16 = 0x511;
/// The selector of the `fw_cfg` directory, which lists the names of all values.
pub(super) const FW_CFG_DIRECTORY: u16 = 0x19;
