//! Parses and verifies artifact checksums. Pure: no I/O, clock or randomness.

use data_encoding::HEXLOWER_PERMISSIVE as HEX;
use sha2::digest::DynDigest;

/// Expected digest of an artifact.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Checksum {
    algorithm: Algorithm,
    value: Vec<u8>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Algorithm {
    Md5,
    Sha1,
    Sha256,
    Sha512,
}

const ALGORITHMS: [(&str, Algorithm, usize); 4] = [
    ("md5", Algorithm::Md5, 16),
    ("sha1", Algorithm::Sha1, 20),
    ("sha256", Algorithm::Sha256, 32),
    ("sha512", Algorithm::Sha512, 64),
];

impl Checksum {
    /// Parses `sha256:0a1b…`. Without a prefix, the digest length determines the algorithm.
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let (named, hex) = match text.trim().split_once(':') {
            Some((algorithm, hex)) => (Some(algorithm), hex),
            None => (None, text.trim()),
        };
        let value = HEX.decode(hex.as_bytes());
        let value = value.map_err(|_| format!("`{hex}` is not a hexadecimal digest"))?;
        let found = ALGORITHMS.iter().find(|(name, _, length)| {
            named.is_none_or(|algorithm| algorithm == *name) && value.len() == *length
        });
        let (_, algorithm, _) = found.ok_or_else(|| {
            format!(
                "{} bytes is not the length of a {} checksum",
                value.len(),
                named.unwrap_or("known")
            )
        })?;
        Ok(Self { algorithm: *algorithm, value })
    }

    /// Returns a hasher for this checksum's algorithm.
    pub(super) fn hasher(&self) -> Box<dyn DynDigest + Send> {
        match self.algorithm {
            Algorithm::Md5 => Box::new(md5::Md5::default()),
            Algorithm::Sha1 => Box::new(sha1::Sha1::default()),
            Algorithm::Sha256 => Box::new(sha2::Sha256::default()),
            Algorithm::Sha512 => Box::new(sha2::Sha512::default()),
        }
    }

    /// Compares the computed digest with the expected one.
    pub(super) fn verify(&self, found: &[u8]) -> Result<(), String> {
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
    fn digest_is_verified_against_the_checksum() {
        let stated = "MD5:".to_lowercase() + "900150983CD24FB0D6963F7D28E17F72";
        for stated in [stated.as_str(), "a9993e364706816aba3e25717850c26c9cd0d89d"] {
            let sum = Checksum::parse(stated).unwrap();
            let mut hasher = sum.hasher();
            hasher.update(b"abc");
            assert_eq!(sum.verify(&hasher.finalize()), Ok(()));
            assert!(sum.verify(b"x").unwrap_err().contains("got 78, expected"));
        }
        for wrong in ["", "sha256:00", "md5:x", "file:https://a/b", "crc:00000000"] {
            Checksum::parse(wrong).unwrap_err();
        }
    }
}
