//! Reads a dump that its command may have compressed. All functions block.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};
use std::path::Path;

use crate::loader::Loader;
use crate::local::copier::check_space;

/// Bytes between checks of the free space.
const STEP_BYTES: u64 = 8 << 20;

fn decoder(path: &Path) -> io::Result<Option<Box<dyn Read>>> {
    let (file, mut magic) = (File::open(path)?, [0; 4]);
    Ok(match file.read_exact_at(&mut magic, 0).map(|()| magic) {
        Ok([0x1f, 0x8b, ..]) => Some(Box::new(flate2::read::MultiGzDecoder::new(file))),
        Ok([0x28, 0xb5, 0x2f, 0xfd]) => Some(Box::new(zstd::Decoder::new(file)?)),
        _ => None,
    })
}

/// Returns whether the dump at `path` has the loader's format.
pub(super) fn fits(loader: &Loader, path: &Path) -> io::Result<bool> {
    let (plain, mut head) = (File::open(path)?, Vec::new());
    decoder(path)?.unwrap_or_else(|| Box::new(plain)).take(1024).read_to_end(&mut head)?;
    Ok(loader.fits(&head))
}

/// Replaces a compressed dump with its content.
pub(super) fn expand(path: &Path) -> io::Result<()> {
    let Some(mut decoder) = decoder(path)? else { return Ok(()) };
    fs::remove_file(path)?;
    let mut plain = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    while io::copy(&mut decoder.by_ref().take(STEP_BYTES), &mut plain)? > 0 {
        check_space(&path.with_file_name(""), 0)?;
    }
    Ok(())
}
