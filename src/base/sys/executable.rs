//! Unmaps the pages of the running binary that earlier work has touched.
//!
//! The kernel maps a file in blocks of 64 kB or more, so code that ran once keeps much of the binary
//! in the resident set. Unmapping frees none of these pages: they stay in the page cache until the
//! kernel needs the memory. Until then, the next use of a block costs a minor page fault.

use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::ops::Range;
use std::os::fd::{AsRawFd as _, FromRawFd as _, OwnedFd, RawFd};

const SMAPS: &str = "/proc/self/smaps";
/// About one entry of [`SMAPS`]. The kernel walks the page tables of each mapping that is read.
const BUFFER_BYTES: usize = 1024;

// From `linux/userfaultfd.h`.
const UFFD_API: u64 = 0xAA;
const UFFD_USER_MODE_ONLY: libc::c_int = 1;
const UFFD_FEATURE_WP_ASYNC: u64 = 1 << 15;
const UFFDIO_API: libc::c_ulong = 0xC018_AA3F;
const UFFDIO_REGISTER: libc::c_ulong = 0xC020_AA00;
const UFFDIO_REGISTER_MODE_WP: u64 = 2;

/// Unmaps the binary's code and constants. Does nothing without `/proc`.
#[expect(unsafe_code, reason = "madvise has no safe wrapper")]
pub fn unmap_pages() {
    for range in code_and_constants() {
        let start = std::ptr::without_provenance_mut(range.start);
        // SAFETY: the mapping lasts as long as the process, is read-only, and has no private page.
        // The next access therefore reads the same bytes from the file.
        unsafe { libc::madvise(start, range.len(), libc::MADV_DONTNEED) };
    }
}

/// Makes each fault in the binary map one page, not a block, while the descriptor is open. Returns
/// `None` before Linux 6.7, and where `userfaultfd` is denied. Child processes are not affected.
///
/// The kernel has no setting for one process, but omits fault-around in a mapping whose writes
/// are tracked. These mappings are never written, and asynchronous tracking never blocks a thread.
#[expect(unsafe_code, reason = "userfaultfd has no safe wrapper")]
pub(crate) fn disable_fault_around() -> Option<OwnedFd> {
    // SAFETY: the call takes no pointer.
    let fd = unsafe { libc::syscall(libc::SYS_userfaultfd, libc::O_CLOEXEC | UFFD_USER_MODE_ONLY) };
    let fd = RawFd::try_from(fd).ok().filter(|fd| *fd >= 0)?;
    // SAFETY: the descriptor is new and has no other owner.
    let fd = unsafe { OwnedFd::from_raw_fd(fd) };
    let ioctl = |request: libc::c_ulong, mut fields: [u64; 4]| {
        // SAFETY: the argument of either request is a struct of at most four `u64`.
        unsafe { libc::syscall(libc::SYS_ioctl, fd.as_raw_fd(), request, fields.as_mut_ptr()) == 0 }
    };
    let register = |range: Range<usize>| {
        ioctl(UFFDIO_REGISTER, [range.start as u64, range.len() as u64, UFFDIO_REGISTER_MODE_WP, 0])
    };
    let is_supported = ioctl(UFFDIO_API, [UFFD_API, UFFD_FEATURE_WP_ASYNC, 0, 0]);
    (is_supported && code_and_constants().into_iter().all(register)).then_some(fd)
}

/// Returns the resident size of the process's mapped files, which include its shared libraries.
pub(crate) fn resident_kb() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    status.split_once("RssFile:")?.1.split_whitespace().next()?.parse().ok()
}

fn code_and_constants() -> Vec<Range<usize>> {
    let Ok(smaps) = File::open(SMAPS) else { return Vec::new() };
    let lines = BufReader::with_capacity(BUFFER_BYTES, smaps).lines().map_while(Result::ok);
    unmodified_mappings(lines, [(unmap_pages as *const ()).addr(), SMAPS.as_ptr().addr()])
}

/// Returns the read-only mappings that contain one of `addresses`. Omits those with private pages,
/// which hold a debugger's breakpoints or the code of a compressed binary.
fn unmodified_mappings(
    mut smaps: impl Iterator<Item = String>,
    addresses: [usize; 2],
) -> Vec<Range<usize>> {
    let mut found = Vec::new();
    while let Some(range) = smaps.find_map(|line| read_only_range(&line))
        && addresses.iter().any(|address| *address >= range.start)
    {
        let is_zero = |name| {
            smaps.find(|line| line.starts_with(name)).is_some_and(|it| it.ends_with(" 0 kB"))
        };
        if addresses.iter().any(|address| range.contains(address))
            && ["Anonymous:", "Swap:"].into_iter().all(is_zero)
        {
            found.push(range);
        }
    }
    found
}

/// Parses the first line of a read-only mapping, such as `1000-3000 r-xp …`.
fn read_only_range(line: &str) -> Option<Range<usize>> {
    let (start, end) = line.split_once(" r-")?.0.split_once('-')?;
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unmodified_read_only_mappings_are_selected() {
        let is_selected = |mode: &str, anonymous: u32, swap: u32| {
            let smaps = format!(
                "1000-2000 r--p 0 fe:00 1 /other\nAnonymous: 0 kB\nSwap: 0 kB\n\
                 2000-3000 {mode} 0 fe:00 2 /stead\nAnonymous: {anonymous} kB\nSwap: {swap} kB\n\
                 3000-4000 r--p 0 fe:00 2 /stead\nAnonymous: 0 kB\nSwap: 0 kB"
            );
            let mut found = unmodified_mappings(smaps.lines().map(str::to_owned), [0x3000, 0x2000]);
            assert_eq!(found.pop(), Some(0x3000..0x4000));
            !found.is_empty()
        };
        assert!(is_selected("r-xp", 0, 0));
        assert!(!is_selected("rwxp", 0, 0));
        assert!(!is_selected("r-xp", 40, 0));
        assert!(!is_selected("r-xp", 0, 4));
    }

    #[test]
    #[cfg(target_arch = "x86_64")]
    fn a_page_is_unmapped_and_keeps_its_content() {
        use std::hint::black_box;
        use std::os::unix::fs::FileExt as _;

        // A fault of another test maps up to 2 MB, which cannot reach the middle.
        static CONSTANT: [u8; 5 << 20] = [7; 5 << 20];
        let byte = &CONSTANT[CONSTANT.len() / 2];
        let is_mapped = || {
            let (mut entry, page) = ([0; 8], std::ptr::from_ref(byte).addr() as u64 / 4096);
            File::open("/proc/self/pagemap").unwrap().read_exact_at(&mut entry, page * 8).unwrap();
            u64::from_ne_bytes(entry) >> 63 == 1
        };
        for _ in 0..2 {
            assert_eq!(*black_box(byte), 7);
            assert!(is_mapped());
            unmap_pages();
            assert!(!is_mapped());
        }
        assert!(resident_kb().is_some());

        let Some(_single_pages) = disable_fault_around() else { return };
        for neighbour in [CONSTANT.len() / 2 - 4096, CONSTANT.len() / 2 + 4096] {
            assert_eq!(*black_box(&CONSTANT[neighbour]), 7);
        }
        assert!(!is_mapped());
        assert_eq!(*black_box(byte), 7);
        assert!(is_mapped());
    }
}
