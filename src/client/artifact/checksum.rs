//! Parses and verifies artifact checksums. Pure: no I/O, clock or randomness.

use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use sha2::digest::DynDigest;

/// Expected digest of an artifact.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Sum {
    kind: Kind,
    value: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Md5,
    Sha1,
    Sha256,
    Sha512,
}

const KINDS: [(&str, Kind, usize); 4] = [
    ("md5", Kind::Md5, 16),
    ("sha1", Kind::Sha1, 20),
    ("sha256", Kind::Sha256, 32),
    ("sha512", Kind::Sha512, 64),
];

impl Sum {
    /// Parses `sha256:0a1b…`. Without a prefix, the digest length determines the algorithm.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (named, hex) = match text.trim().split_once(':') {
            Some((kind, hex)) => (Some(kind), hex),
            None => (None, text.trim()),
        };
        let value = HEX.decode(hex.as_bytes());
        let value = value.map_err(|_| format!("`{hex}` is not a hexadecimal digest"))?;
        let found = KINDS.iter().find(|(name, _, length)| {
            named.is_none_or(|kind| kind == *name) && value.len() == *length
        });
        let (_, kind, _) = found.ok_or_else(|| {
            format!("{} bytes is not the length of a {} checksum", value.len(), named.unwrap_or("known"))
        })?;
        Ok(Self { kind: *kind, value })
    }

    /// Returns a hasher for this checksum's algorithm.
    pub(super) fn hasher(&self) -> Box<dyn DynDigest + Send> {
        match self.kind {
            Kind::Md5 => Box::new(md5::Md5::default()),
            Kind::Sha1 => Box::new(sha1::Sha1::default()),
            Kind::Sha256 => Box::new(sha2::Sha256::default()),
            Kind::Sha512 => Box::new(sha2::Sha512::default()),
        }
    }

    /// Compares the computed digest with the expected one.
    pub(super) fn compare(&self, found: &[u8]) -> Result<(), String> {
        if found == self.value {
            return Ok(());
        }
        Err(format!("got {}, expected {}", HEX.encode(found), HEX.encode(&self.value)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_compared_with_what_was_stated() {
        let stated = "MD5:".to_lowercase() + "900150983CD24FB0D6963F7D28E17F72";
        for stated in [stated.as_str(), "a9993e364706816aba3e25717850c26c9cd0d89d"] {
            let sum = Sum::parse(stated).unwrap();
            let mut hasher = sum.hasher();
            hasher.update(b"abc");
            assert_eq!(sum.compare(&hasher.finalize()), Ok(()));
            assert!(sum.compare(b"x").unwrap_err().contains("got 78, expected"));
        }
        for wrong in ["", "sha256:00", "md5:x", "file:https://a/b", "crc:00000000"] {
            Sum::parse(wrong).unwrap_err();
        }
    }
}
