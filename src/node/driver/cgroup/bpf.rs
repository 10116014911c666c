//! Loads filter programs and attaches them to a cgroup with bpf(2).

use std::io;
use std::os::fd::{AsRawFd as _, BorrowedFd, FromRawFd as _, OwnedFd};

use super::devices::Instruction;

const PROG_LOAD: libc::c_int = 5;
const PROG_ATTACH: libc::c_int = 8;
const PROG_QUERY: libc::c_int = 16;
/// `BPF_F_ALLOW_MULTI`: the programs of ancestor cgroups also apply.
const ALLOW_MULTI: u32 = 2;

/// The events that a program filters.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Hook {
    program_type: u32,
    attach_type: u32,
}

const DEVICE: Hook = Hook { program_type: 15, attach_type: 6 };
/// Packets for the cgroup's sockets.
pub(crate) const INGRESS: Hook = Hook { program_type: 8, attach_type: 0 };

/// The prefix of `union bpf_attr` used by `BPF_PROG_LOAD`.
#[repr(C)]
#[derive(Default)]
struct Load {
    prog_type: u32,
    instruction_count: u32,
    instructions: u64,
    license: u64,
    log_level: u32,
    log_size: u32,
    log_buffer: u64,
    kernel_version: u32,
    flags: u32,
    name: [u8; 16],
    interface: u32,
    expected_attach_type: u32,
}

/// `union bpf_attr` for `BPF_PROG_ATTACH`.
#[repr(C)]
#[derive(Default)]
struct Attach {
    target: i32,
    program: i32,
    kind: u32,
    flags: u32,
    replaced: u32,
}

/// `union bpf_attr` for `BPF_PROG_QUERY`.
#[repr(C)]
#[derive(Default)]
struct Query {
    target: i32,
    kind: u32,
    flags: [u32; 2],
    ids: u64,
    count: u32,
    /// Later fields, which some kernels write whatever size the caller passes.
    rest: [u32; 25],
}

#[expect(unsafe_code, reason = "bpf(2) has no safe wrapper")]
fn bpf<T>(command: libc::c_int, attributes: &mut T) -> io::Result<i32> {
    // SAFETY: the kernel reads and writes a struct of the given size, whose pointers refer to
    // slices that outlive the call.
    let result = unsafe {
        libc::syscall(libc::SYS_bpf, command, std::ptr::from_mut(attributes), size_of::<T>())
    };
    if result < 0 {
        return Err(io::Error::last_os_error());
    }
    i32::try_from(result).map_err(io::Error::other)
}

/// Filters every device open and mknod in the cgroup through `program`, until the cgroup is
/// removed.
pub(super) fn attach(cgroup: BorrowedFd<'_>, program: &[Instruction]) -> io::Result<()> {
    attach_loaded(cgroup, DEVICE, &load(DEVICE, program)?)
}

/// Returns the number of programs that are attached to the cgroup itself.
pub(crate) fn count(cgroup: BorrowedFd<'_>, hook: Hook) -> io::Result<u32> {
    let mut query =
        Query { target: cgroup.as_raw_fd(), kind: hook.attach_type, ..Query::default() };
    bpf(PROG_QUERY, &mut query)?;
    Ok(query.count)
}

#[expect(unsafe_code, reason = "takes ownership of a descriptor returned by bpf(2)")]
pub(crate) fn load(hook: Hook, program: &[Instruction]) -> io::Result<OwnedFd> {
    let loaded = bpf(
        PROG_LOAD,
        &mut Load {
            prog_type: hook.program_type,
            instruction_count: u32::try_from(program.len()).map_err(io::Error::other)?,
            instructions: program.as_ptr().addr() as u64,
            license: c"Apache-2.0".as_ptr().addr() as u64,
            expected_attach_type: hook.attach_type,
            ..Load::default()
        },
    )?;
    // SAFETY: the descriptor was just created and has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(loaded) })
}

pub(crate) fn attach_loaded(
    cgroup: BorrowedFd<'_>,
    hook: Hook,
    loaded: &OwnedFd,
) -> io::Result<()> {
    let mut attach = Attach {
        target: cgroup.as_raw_fd(),
        program: loaded.as_raw_fd(),
        kind: hook.attach_type,
        flags: ALLOW_MULTI,
        ..Attach::default()
    };
    bpf(PROG_ATTACH, &mut attach).map(|_| ())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};
    use std::os::fd::AsFd as _;
    use std::path::PathBuf;

    use super::super::devices::{STANDARD, program};
    use super::*;

    struct TempCgroup(PathBuf);

    impl Drop for TempCgroup {
        fn drop(&mut self) {
            drop(super::super::remove_tree(&self.0));
        }
    }

    fn cgroup2() -> Option<PathBuf> {
        let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
        let line = mounts.lines().find(|line| line.contains(" - cgroup2 "))?;
        line.split(' ').nth(4).map(PathBuf::from)
    }

    #[test]
    fn a_process_in_the_cgroup_opens_only_listed_devices() {
        if !stead_testkit::require_root() {
            return;
        }
        let Some(root) = cgroup2() else { return stead_testkit::skip("needs a cgroup2 mount") };
        let cgroup = TempCgroup(root.join(format!("stead-unit-bpf-{}", std::process::id())));
        fs::create_dir(&cgroup.0).unwrap();
        attach(File::open(&cgroup.0).unwrap().as_fd(), &program(&STANDARD)).unwrap();
        let script = "echo $$ > $0/cgroup.procs && echo x > /dev/null && head -c 1 /dev/zero > /dev/null \
                      && ! head -c 1 /dev/kmsg > /dev/null 2>&1";
        let mut command = stead_sys::command::command("sh");
        let status = command.args(["-c", script]).arg(&cgroup.0).status().unwrap();
        assert!(status.success());
    }
}
