//! Name service configuration of a statically linked binary.

/// Makes glibc ignore `nsswitch.conf`, and resolve users, groups and hosts from the files in `/etc`
/// and from DNS.
///
/// A static glibc would otherwise load the host's NSS modules, and with them a second glibc of
/// another version, which can crash the process. Call this before the first thread starts.
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "glibc's function has no safe wrapper")]
pub fn use_builtin_sources() {
    use std::ffi::{c_char, c_int};

    unsafe extern "C" {
        fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
    }
    let databases = [c"passwd", c"group", c"initgroups", c"services"].map(|name| (name, c"files"));
    for (database, sources) in databases.into_iter().chain([(c"hosts", c"files dns")]) {
        // SAFETY: both arguments are NUL-terminated, and glibc copies them. On failure, the host's
        // configuration stays in effect.
        unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
    }
}

/// Does nothing: other C libraries load no NSS modules.
#[cfg(not(target_env = "gnu"))]
pub fn use_builtin_sources() {}
