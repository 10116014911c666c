//! The file that `setup -host` installs.

use std::fs::File;
use std::io::{self, Read as _};
use std::path::Path;

use sha2::{Digest as _, Sha256};

const MAX_BYTES: u64 = 1024 * 1024 * 1024;
const ELF_MAGIC: &[u8] = b"\x7fELF";
const DEB_MAGIC: &[u8] = b"!<arch>\ndebian-binary";

/// A binary or a Debian package. It is read once, so every host receives the same bytes even
/// during a rebuild.
#[derive(Debug)]
pub struct Payload {
    pub(crate) bytes: Vec<u8>,
    pub(crate) sha256: String,
}

impl Payload {
    pub fn read(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let length = file.metadata()?.len();
        if length > MAX_BYTES {
            return Err(io::Error::other("the file is larger than 1 GiB"));
        }
        let mut bytes = Vec::new();
        file.take(length).read_to_end(&mut bytes)?;
        if !bytes.starts_with(ELF_MAGIC) && !bytes.starts_with(DEB_MAGIC) {
            return Err(io::Error::other("expected a Linux binary or a Debian package"));
        }
        Ok(Self { sha256: format!("{:x}", Sha256::digest(&bytes)), bytes })
    }

    pub fn is_package(&self) -> bool {
        self.bytes.starts_with(DEB_MAGIC)
    }

    /// Returns the architecture as `uname -m` prints it, or `None` for one without releases.
    pub fn architecture(&self) -> Option<&'static str> {
        if self.is_package() {
            return None;
        }
        // `e_machine` of the ELF header.
        match self.bytes.get(18..20)? {
            [62, 0] => Some("x86_64"),
            [183, 0] => Some("aarch64"),
            _ => None,
        }
    }
}
