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

/// Syscall numbers of the secondary ABIs that do not follow the common sequence.
#[derive(Debug, Clone, Copy)]
struct Numbering {
    /// First and last number of a range of old syscalls above the common sequence.
    private: (u32, u32),
    /// Bit that selects an ABI and is not part of the number.
    abi_bit: u32,
}

/// x32 sets bit 30, and has its own versions of some syscalls from 512.
const X86_64: Numbering = Numbering { private: (0x4000_0200, 0x4000_0223), abi_bit: 0x4000_0000 };
/// 32-bit ARM has `set_tls`, `cacheflush` and others from `__ARM_NR_BASE`.
const AARCH64: Numbering = Numbering { private: (0xf_0001, 0xf_0006), abi_bit: 0 };
const NUMBERING: Numbering = if cfg!(target_arch = "x86_64") { X86_64 } else { AARCH64 };

/// Classic BPF opcodes.
const LOAD_WORD: u16 = 0x20;
const AND: u16 = 0x54;
const JUMP_IF_GREATER: u16 = 0x25;
const JUMP_IF_AT_LEAST: u16 = 0x35;
const RETURN: u16 = 0x06;
const RETURN_ENOSYS: u32 = libc::SECCOMP_RET_ERRNO | libc::ENOSYS.cast_unsigned();

/// Opcode, jump offsets if true and if false, and operand, as in `struct sock_filter`.
type Instruction = (u16, u8, u8, u32);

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
    let mut program = Vec::new();
    for (code, if_true, if_false, operand) in enosys_prefix(NUMBERING, newest_syscall(capabilities))
    {
        program.extend(code.to_ne_bytes());
        program.extend([if_true, if_false]);
        program.extend(operand.to_ne_bytes());
    }
    program.extend(export(&filter)?);
    Ok(program)
}

pub(super) fn export(filter: &ScmpFilterContext) -> io::Result<Vec<u8>> {
    // libseccomp can export only to a file descriptor.
    let mut file = File::from(memfd_create(c"seccomp", MFdFlags::MFD_CLOEXEC)?);
    filter.export_bpf(&file).map_err(io::Error::other)?;
    file.rewind()?;
    let mut program = Vec::new();
    file.read_to_end(&mut program)?;
    Ok(program)
}

/// Returns the highest syscall number in the rules. Since Linux 5.1, a new syscall has the same
/// number on all architectures.
fn newest_syscall(capabilities: &[String]) -> u32 {
    let names = rules(capabilities).into_iter().flat_map(|rule| rule.calls.split_whitespace());
    let known = names.filter_map(|name| ScmpSyscall::from_name(name).ok());
    // libseccomp gives negative numbers to syscalls that the native architecture lacks.
    known.filter_map(|call| u32::try_from(call.as_raw_syscall()).ok()).max().unwrap_or(u32::MAX)
}

/// Returns instructions that fail syscalls above `newest` with ENOSYS, and continue with the next
/// instruction otherwise. libseccomp has no rule for a range of syscalls.
fn enosys_prefix(numbering: Numbering, newest: u32) -> [Instruction; 6] {
    let (first, last) = numbering.private;
    [
        // The syscall number is the first field of `struct seccomp_data`.
        (LOAD_WORD, 0, 0, 0),
        (JUMP_IF_AT_LEAST, 0, 1, first),
        (JUMP_IF_GREATER, 0, 3, last),
        (AND, 0, 0, !numbering.abi_bit),
        (JUMP_IF_GREATER, 0, 1, newest),
        (RETURN, 0, 0, RETURN_ENOSYS),
    ]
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
            Argument::Below(value) => ScmpArgCompare::new(0, ScmpCompareOp::Less, value),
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

/// Applies the filter to the calling process, irreversibly. Needs `CAP_SYS_ADMIN` or
/// `no_new_privs`.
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

    /// Interprets the prefix as the kernel would. Returns whether it fails the syscall.
    fn is_enosys(numbering: Numbering, number: u32) -> bool {
        let prefix = enosys_prefix(numbering, 456);
        let (mut at, mut accumulator) = (0, 0);
        while let Some(&(code, if_true, if_false, operand)) = prefix.get(at) {
            let jump = |taken| usize::from(if taken { if_true } else { if_false });
            at += 1;
            match code {
                LOAD_WORD => accumulator = number,
                AND => accumulator &= operand,
                JUMP_IF_GREATER => at += jump(accumulator > operand),
                JUMP_IF_AT_LEAST => at += jump(accumulator >= operand),
                _ => return (code, operand) == (RETURN, RETURN_ENOSYS),
            }
        }
        assert_eq!(at, prefix.len(), "the prefix skips the filter's first instruction");
        false
    }

    #[test]
    fn only_newer_syscalls_fail_with_enosys() {
        let x32 = X86_64.abi_bit;
        for number in [0, 456, x32, x32 + 456, x32 + 512, x32 + 547] {
            assert!(!is_enosys(X86_64, number), "{number:#x}");
        }
        for number in [457, 512, 0xf_0005, x32 + 457, x32 + 548, u32::MAX] {
            assert!(is_enosys(X86_64, number), "{number:#x}");
        }
        for number in [0, 456, 0xf_0001, 0xf_0005] {
            assert!(!is_enosys(AARCH64, number), "{number:#x}");
        }
        for number in [457, 0xf_0000, 0xf_0007, x32, u32::MAX] {
            assert!(is_enosys(AARCH64, number), "{number:#x}");
        }
        assert!((449..512).contains(&newest_syscall(&[])));
    }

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
