//! The parts of restic's format that `rustic_core` keeps private, assembled from the libraries that
//! it uses itself. A message is a nonce followed by the output of the AEAD.

use aes256ctr_poly1305aes::aead::Aead as _;
use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Key, Nonce};
use ring::digest::{SHA256, SHA256_OUTPUT_LEN, digest};
use rustic_core::Id;
use rustic_core::repofile::{KeyFile, MasterKey};

use crate::RecoveryKey;
use crate::error::{EngineError, Failure, Result};

const NONCE_BYTES: usize = 16;
/// 16 MiB. `rustic_core` would take 128 MiB at every open, to protect weak passwords. A recovery
/// key has 140 random bits, which no stretching improves.
const SCRYPT_LOG_N: u8 = 14;
const SCRYPT_R: u32 = 8;

pub(super) struct Cipher(Aes256CtrPoly1305Aes);

impl Cipher {
    pub(super) fn new(key: &MasterKey) -> Result<Self> {
        Self::from_bytes(&[&key.encrypt[..], &key.mac.k[..], &key.mac.r[..]].concat())
    }

    fn from_bytes(key: &[u8]) -> Result<Self> {
        let key = Key::from_exact_iter(key.iter().copied()).ok_or_else(|| failed("invalid key"))?;
        Ok(Self(Aes256CtrPoly1305Aes::new(&key)))
    }

    /// Returns a key file that holds `master_key`, encrypted with `password`.
    pub(super) fn key_file(master_key: &MasterKey, password: &RecoveryKey) -> Result<Vec<u8>> {
        let salt = random::<64>()?;
        let params = scrypt::Params::new(SCRYPT_LOG_N, SCRYPT_R, 1).map_err(failed)?;
        let mut key = [0; 64];
        scrypt::scrypt(password.expose().as_bytes(), &salt, &params, &mut key).map_err(failed)?;
        let file = KeyFile {
            hostname: None,
            username: Some("stead".to_owned()),
            created: None,
            kdf: "scrypt".to_owned(),
            n: 1 << SCRYPT_LOG_N,
            r: SCRYPT_R,
            p: 1,
            data: Self::from_bytes(&key)?.encrypt_json(master_key)?,
            salt: salt.to_vec(),
        };
        serde_json::to_vec(&file).map_err(failed)
    }

    pub(super) fn encrypt_json(&self, value: &impl serde::Serialize) -> Result<Vec<u8>> {
        self.encrypt(&serde_json::to_vec(value).map_err(failed)?)
    }

    pub(super) fn encrypt(&self, plain: &[u8]) -> Result<Vec<u8>> {
        let nonce = random::<NONCE_BYTES>()?;
        let encrypted = self.0.encrypt(&Nonce::from(nonce), plain).map_err(failed)?;
        Ok([nonce.as_slice(), encrypted.as_slice()].concat())
    }

    /// Returns `None` if the message is not authentic.
    pub(super) fn decrypt(&self, message: &[u8]) -> Option<Vec<u8>> {
        let (nonce, encrypted) = message.split_first_chunk::<NONCE_BYTES>()?;
        self.0.decrypt(&Nonce::from(*nonce), encrypted).ok()
    }
}

/// Uses the assembly of `ring`. A build that is optimized for size does not inline the CPU's SHA
/// instructions in `sha2`.
pub(super) fn sha256(bytes: &[u8]) -> Id {
    let mut hash = [0; SHA256_OUTPUT_LEN];
    hash.copy_from_slice(digest(&SHA256, bytes).as_ref());
    Id::new(hash)
}

fn random<const N: usize>() -> Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(failed)?;
    Ok(bytes)
}

fn failed(cause: impl std::fmt::Display) -> EngineError {
    EngineError::new(Failure::Other, format!("failed to encrypt: {cause}"))
}
