//! Compiles the seccomp rules to a BPF program, and loads it.
//!
//! libseccomp takes about 14 ms to compile Docker's profile, a third of a container's start time.
//! The agent therefore compiles it once per capability set, and the container process loads the
//! result with one syscall just before exec.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Seek as _};
use std::str::FromStr as _;
use std::sync::{Arc, Mutex, PoisonError};

use libseccomp::error::SeccompError;
use libseccomp::{
    ScmpAction, ScmpArch, ScmpArgCompare, ScmpCompareOp, ScmpFilterContext, ScmpSyscall,
};
use nix::sys::memfd::{MFdFlags, memfd_create};

use super::seccomp::{ARCHITECTURES, Action, Argument, rules};

/// A compiled seccomp filter.
type Program = Arc<[u8]>;

/// Cache of compiled filters, keyed by capability set.
#[derive(Debug, Default)]
pub(crate) struct FilterCache {
    /// Held during compilation, so that concurrent callers do not repeat the work.
    compiled: Mutex<BTreeMap<Vec<String>, Program>>,
}

impl FilterCache {
    /// Returns the filter for this capability set. Blocks for several milliseconds on a cache miss.
    pub(crate) fn program(&self, capabilities: &[String]) -> io::Result<Program> {
        let mut compiled = self.compiled.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(program) = compiled.get(capabilities) {
            return Ok(Arc::clone(program));
        }
        let program: Program = compile(capabilities)?.into();
        compiled.insert(capabilities.to_vec(), Arc::clone(&program));
        Ok(program)
    }
}

fn compile(capabilities: &[String]) -> io::Result<Vec<u8>> {
    let filter = build_filter(capabilities).map_err(io::Error::other)?;
    // libseccomp can export only to a file descriptor.
    let mut file = File::from(memfd_create(c"seccomp", MFdFlags::MFD_CLOEXEC)?);
    filter.export_bpf(&file).map_err(io::Error::other)?;
    file.rewind()?;
    let mut program = Vec::new();
    file.read_to_end(&mut program)?;
    Ok(program)
}

fn build_filter(capabilities: &[String]) -> Result<ScmpFilterContext, SeccompError> {
    let mut filter = ScmpFilterContext::new(ScmpAction::Errno(libc::EPERM))?;
    for architecture in ARCHITECTURES {
        filter.add_arch(ScmpArch::from_str(&architecture.to_string())?)?;
    }
    // Use a binary tree: about ten comparisons per syscall instead of up to four hundred.
    filter.set_ctl_optimize(2)?;
    for rule in rules(capabilities) {
        let action = match rule.action {
            Action::Allow => ScmpAction::Allow,
            Action::Errno(errno) => ScmpAction::Errno(errno),
        };
        let argument = rule.when.map(|argument| match argument {
            Argument::Equal(value) => ScmpArgCompare::new(0, ScmpCompareOp::Equal, value),
            Argument::Not(value) => ScmpArgCompare::new(0, ScmpCompareOp::NotEqual, value),
            Argument::Without(mask) => ScmpArgCompare::new(0, ScmpCompareOp::MaskedEqual(mask), 0),
        });
        for name in rule.calls.split_whitespace() {
            // A syscall unknown to this libseccomp version stays denied.
            let Ok(call) = ScmpSyscall::from_name(name) else { continue };
            filter.add_rule_conditional(action, call, argument.as_slice())?;
        }
    }
    Ok(filter)
}

/// Applies the filter to the calling process, irreversibly. `no_new_privileges` must already be
/// set.
#[expect(unsafe_code, reason = "seccomp(2) has no safe wrapper")]
pub(super) fn load(program: &[u8]) -> io::Result<()> {
    let length = u16::try_from(program.len() / size_of::<libc::sock_filter>());
    let fprog = libc::sock_fprog {
        len: length.map_err(io::Error::other)?,
        filter: program.as_ptr().cast_mut().cast(),
    };
    // SAFETY: the kernel reads exactly `len` instructions, at any alignment, and writes nothing.
    let result = unsafe {
        libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, 0, &raw const fprog)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filter_is_compiled_once_per_capability_set() {
        let filters = FilterCache::default();
        let admin = ["CAP_SYS_ADMIN".to_owned()];
        let first = filters.program(&[]).unwrap();
        assert!(first.len() > 1000 && first.len().is_multiple_of(8), "{}", first.len());
        assert!(Arc::ptr_eq(&first, &filters.program(&[]).unwrap()));
        assert_ne!(first, filters.program(&admin).unwrap());
    }
}
