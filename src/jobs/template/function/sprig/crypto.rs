//! Sprig's password hashing and AES functions. Salts and IVs are derived from the seed, so the
//! output is stable across renders. Pure: no I/O, clock or randomness.

use aes::Aes256;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use cbc::cipher::block_padding::Pkcs7;
use cbc::cipher::{BlockModeDecrypt as _, BlockModeEncrypt as _, KeyIvInit as _};
use hmac::{Hmac, Mac as _};
use sha2::Sha256;

use super::super::encoding::decode;
use super::super::{Call, Function, Outcome, checked_text, fixed, variadic};
use crate::go::Type::{Any, Text};

/// The bcrypt cost factor.
const BCRYPT_COST: u32 = 10;
const BCRYPT_FUEL: usize = 500_000;

pub(in crate::function) const FUNCTIONS: &[Function] = &[
    fixed(&["bcrypt"], &[Text], |call| checked_text(hash(call, 0)?)),
    fixed(&["htpasswd"], &[Text, Text], |call| {
        let name = call.text(0)?;
        if name.contains(':') {
            return checked_text(format!("invalid username: {name}"));
        }
        checked_text(format!("{name}:{}", hash(call, 1)?))
    }),
    fixed(&["encryptAES"], &[Text, Text], encrypt),
    fixed(&["decryptAES"], &[Text, Text], decrypt),
    variadic(
        &[
            "buildCustomCert",
            "derivePassword",
            "genCA",
            "genCAWithKey",
            "genPrivateKey",
            "genSelfSignedCert",
            "genSelfSignedCertWithKey",
            "genSignedCert",
            "genSignedCertWithKey",
        ],
        &[],
        Any,
        |_| {
            Err("generating keys and certificates is not supported; hint: store them in a variable"
                .to_owned())
        },
    ),
];

fn hash(call: &mut Call<'_, '_>, at: usize) -> Result<String, String> {
    call.fuel.spend(BCRYPT_FUEL)?;
    let salt = half(call.functions.random());
    let parts = bcrypt::hash_with_salt(call.bytes(at), BCRYPT_COST, salt);
    let parts = parts.map_err(|_| "failed to hash the password".to_owned())?;
    Ok(parts.format_for_version(bcrypt::Version::TwoA))
}

fn half(random: [u8; 32]) -> [u8; 16] {
    std::array::from_fn(|at| random[at])
}

/// Derives the key as sprig does: the password, truncated or zero-padded to 32 bytes.
fn key(password: &[u8]) -> [u8; 32] {
    std::array::from_fn(|at| password.get(at).copied().unwrap_or(0))
}

/// Derives the IV from the secret seed, the key and the plaintext.
///
/// A random IV would change the output on every render, and restart the task each time. An IV from
/// the seed alone would be reused when the plaintext changes, and reveal a common prefix.
fn synthetic_iv(random: &[u8; 32], key: &[u8; 32], plaintext: &[u8]) -> [u8; 16] {
    let mac = Hmac::<Sha256>::new_from_slice(random).expect("HMAC accepts keys of any length");
    half(mac.chain_update(key).chain_update(plaintext).finalize().into_bytes().into())
}

fn encrypt(call: &mut Call<'_, '_>) -> Outcome {
    if call.bytes(1).is_empty() {
        return checked_text("");
    }
    let key = key(call.bytes(0));
    let iv = synthetic_iv(&call.functions.random(), &key, call.bytes(1));
    let cipher = cbc::Encryptor::<Aes256>::new(&key.into(), &iv.into());
    let ciphertext = cipher.encrypt_padded_vec::<Pkcs7>(call.bytes(1));
    checked_text(BASE64_STANDARD.encode([iv.as_slice(), &ciphertext].concat()))
}

fn decrypt(call: &mut Call<'_, '_>) -> Outcome {
    let bytes = decode(&BASE64_STANDARD, call.bytes(1))?;
    if bytes.is_empty() {
        return checked_text("");
    }
    let (iv, ciphertext) = bytes.split_first_chunk::<16>().ok_or("ciphertext is too short")?;
    let cipher = cbc::Decryptor::<Aes256>::new(&key(call.bytes(0)).into(), &(*iv).into());
    let plaintext = cipher.decrypt_padded_vec::<Pkcs7>(ciphertext);
    checked_text(plaintext.map_err(|_| "failed to decrypt: wrong password or corrupt ciphertext")?)
}
