//! AES-256-GCM encryption and HKDF expansion. The record's name is the associated data (AAD), so a
//! ciphertext cannot be moved to another record. Pure: no I/O, clock or randomness.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hkdf::{KeyType, Prk};

/// Key length in bytes.
pub(super) const KEY_LEN: usize = 32;

/// An AES-GCM nonce. Must never be reused with the same key.
pub(super) type NonceBytes = [u8; NONCE_LEN];

/// A symmetric key. Hidden from `Debug` output.
#[derive(Clone)]
pub(super) struct Key(pub(super) [u8; KEY_LEN]);

stead_sys::redacted_debug!(Key = "Key");

impl Key {
    fn cipher(&self) -> LessSafeKey {
        let key =
            UnboundKey::new(&AES_256_GCM, &self.0).expect("KEY_LEN is the AES-256 key length");
        LessSafeKey::new(key)
    }

    /// Encrypts `bytes` with `name` as associated data. Returns the base64 of nonce, ciphertext and
    /// tag.
    pub(super) fn encrypt(
        &self,
        nonce_bytes: NonceBytes,
        name: &str,
        mut bytes: Vec<u8>,
    ) -> String {
        let nonce = Nonce::assume_unique_for_key(nonce_bytes);
        self.cipher()
            .seal_in_place_append_tag(nonce, Aad::from(name), &mut bytes)
            .expect("plaintexts are far below the 64 GiB limit of AES-GCM");
        STANDARD.encode([&nonce_bytes[..], &bytes].concat())
    }

    /// Decrypts `sealed`. Returns `None` if the key or name is wrong, or the data is corrupt.
    pub(super) fn decrypt(&self, name: &str, sealed: &str) -> Option<Vec<u8>> {
        let mut bytes = STANDARD.decode(sealed).ok()?;
        let (nonce_bytes, rest) = bytes.split_at_mut_checked(NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(nonce_bytes).ok()?;
        let plaintext = self.cipher().open_in_place(nonce, Aad::from(name), rest).ok()?;
        Some(plaintext.to_vec())
    }
}

struct Length(usize);

impl KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}

/// Expands `secret` with HKDF, using `purpose` as the info string.
pub(super) fn expand<const N: usize>(secret: &Prk, purpose: &[&[u8]]) -> [u8; N] {
    let mut bytes = [0; N];
    let filled = secret.expand(purpose, Length(N)).and_then(|output| output.fill(&mut bytes));
    filled.expect("the output is below the HKDF limit of 8160 bytes");
    bytes
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn decrypts_only_with_the_same_key_and_name(
            key in any::<[u8; KEY_LEN]>(),
            other in any::<[u8; KEY_LEN]>(),
            nonce_bytes in any::<NonceBytes>(),
            bytes in proptest::collection::vec(any::<u8>(), 0..300),
            (at, flip) in (any::<prop::sample::Index>(), 1_u8..),
        ) {
            prop_assume!(key != other);
            let sealed = Key(key).encrypt(nonce_bytes, "a", bytes.clone());
            prop_assert_eq!(Key(key).decrypt("a", &sealed), Some(bytes));
            prop_assert_eq!(Key(key).decrypt("b", &sealed), None);
            prop_assert_eq!(Key(other).decrypt("a", &sealed), None);
            let mut corrupt = STANDARD.decode(&sealed).unwrap();
            let at = at.index(corrupt.len());
            corrupt[at] ^= flip;
            prop_assert_eq!(Key(key).decrypt("a", &STANDARD.encode(&corrupt)), None);
        }

        #[test]
        fn arbitrary_input_is_rejected_without_panic(text in ".*") {
            prop_assert_eq!(Key([7; KEY_LEN]).decrypt("a", &text), None);
        }
    }

    #[test]
    fn debug_output_hides_the_key() {
        assert_eq!(format!("{:?}", Key([65; KEY_LEN])), "Key");
    }
}
