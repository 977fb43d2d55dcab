//! Lookups of host and user names in a static program.

/// Restricts lookups to the sources that are linked into the binary: files and DNS.
///
/// For any other source in `/etc/nsswitch.conf`, a static binary loads a module, and with it the
/// host's C library. It crashes if that library has another version.
#[cfg(all(target_env = "gnu", target_feature = "crt-static"))]
#[expect(
    unsafe_code,
    reason = "calls glibc's `__nss_configure_lookup`, which has no safe wrapper"
)]
pub(crate) fn use_built_in_sources() {
    use std::ffi::{c_char, c_int};

    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
    }
    for (database, sources) in [(c"hosts", c"files dns"), (c"passwd", c"files")] {
        // SAFETY: both strings are NUL-terminated, and glibc keeps neither. No other thread runs yet.
        unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
    }
}

#[cfg(not(all(target_env = "gnu", target_feature = "crt-static")))]
pub(crate) const fn use_built_in_sources() {}
