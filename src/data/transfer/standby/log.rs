//! A file of batches of records: the source's spool, and the standby's redo log. Each batch has the
//! header of a message and a BLAKE3 hash. An empty batch ends the file.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, Write as _};
use std::path::Path;

use stead_sys::quota;

use crate::message::{HEADER_BYTES, Header};
use crate::receiver::invalid;

/// Space that is left free for the tasks, unless that exceeds 5% of the file system.
const RESERVE_BYTES: u64 = 256 << 20;

/// Fails unless `dir` can take `bytes` more.
pub(super) fn check_space(dir: &Path, bytes: u64) -> io::Result<()> {
    let space = quota::space(dir)?;
    let needed = bytes.saturating_add(RESERVE_BYTES.min(space.total / 20));
    if space.total == 0 || space.available >= needed {
        return Ok(());
    }
    let (dir, needed, free) = (dir.display(), needed.div_ceil(1 << 20), space.available >> 20);
    let text = format!(
        "not enough disk space for the changes in {dir}: {needed} MiB are needed and {free} MiB \
         are free"
    );
    Err(io::Error::new(io::ErrorKind::StorageFull, text))
}

fn write(mut file: &File, records: &[u8]) -> io::Result<()> {
    file.write_all(&Header::of_records(records.len()).encode())?;
    file.write_all(blake3::hash(records).as_bytes())?;
    file.write_all(records)
}

pub(super) fn append(file: &File, records: &[u8]) -> io::Result<()> {
    if records.is_empty() { Ok(()) } else { write(file, records) }
}

pub(super) fn end(file: &File) -> io::Result<()> {
    write(file, &[])
}

/// Visits the batches from the start.
pub(super) fn read(
    mut file: &File,
    visit: &mut dyn FnMut(Vec<u8>) -> io::Result<()>,
) -> io::Result<()> {
    file.rewind()?;
    loop {
        let (mut header, mut hash) = ([0; HEADER_BYTES], [0_u8; blake3::OUT_LEN]);
        file.read_exact(&mut header)?;
        file.read_exact(&mut hash)?;
        let mut records = vec![0; Header::decode(header)?.length];
        file.read_exact(&mut records)?;
        if blake3::hash(&records) != hash {
            return Err(invalid("the log of changes is damaged"));
        }
        if records.is_empty() {
            return Ok(());
        }
        visit(records)?;
    }
}
