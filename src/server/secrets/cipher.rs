//! ◆ Bytes, sealed and opened again: AES-256-GCM. What a thing is called is sealed with it, so that none can be put in
//! another's place.

use std::fmt;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

/// Bytes of a key.
pub(super) const KEY_LEN: usize = 32;

/// A number that is used once with a key.
pub(super) type Once = [u8; NONCE_LEN];

/// A key. It is never shown.
#[derive(Clone)]
pub(super) struct Key(pub(super) [u8; KEY_LEN]);

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key")
    }
}

impl Key {
    fn cipher(&self) -> LessSafeKey {
        let key = UnboundKey::new(&AES_256_GCM, &self.0).expect("its length is that of the cipher");
        LessSafeKey::new(key)
    }

    /// Seals `bytes` under `name`; the result is text.
    pub(super) fn seal(&self, once: Once, name: &str, mut bytes: Vec<u8>) -> String {
        let nonce = Nonce::assume_unique_for_key(once);
        self.cipher()
            .seal_in_place_append_tag(nonce, Aad::from(name), &mut bytes)
            .expect("nothing here is near the cipher's limit of 64 GiB");
        STANDARD.encode([&once[..], &bytes].concat())
    }

    /// What was sealed under `name` with this very key; none if anything of that is not so.
    pub(super) fn open(&self, name: &str, sealed: &str) -> Option<Vec<u8>> {
        let mut bytes = STANDARD.decode(sealed).ok()?;
        let (once, rest) = bytes.split_at_mut_checked(NONCE_LEN)?;
        let nonce = Nonce::try_assume_unique_for_key(once).ok()?;
        let opened = self.cipher().open_in_place(nonce, Aad::from(name), rest).ok()?;
        Some(opened.to_vec())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn what_was_sealed_opens_with_its_key_and_name_only(
            key in any::<[u8; KEY_LEN]>(),
            other in any::<[u8; KEY_LEN]>(),
            once in any::<Once>(),
            bytes in proptest::collection::vec(any::<u8>(), 0..300),
            (at, flip) in (any::<prop::sample::Index>(), 1_u8..),
        ) {
            prop_assume!(key != other);
            let sealed = Key(key).seal(once, "a", bytes.clone());
            prop_assert_eq!(Key(key).open("a", &sealed), Some(bytes));
            prop_assert_eq!(Key(key).open("b", &sealed), None);
            prop_assert_eq!(Key(other).open("a", &sealed), None);
            let mut spoilt = STANDARD.decode(&sealed).unwrap();
            let at = at.index(spoilt.len());
            spoilt[at] ^= flip;
            prop_assert_eq!(Key(key).open("a", &STANDARD.encode(&spoilt)), None);
        }

        #[test]
        fn any_text_is_refused_or_opened_but_never_a_panic(text in ".*") {
            prop_assert_eq!(Key([7; KEY_LEN]).open("a", &text), None);
        }
    }

    #[test]
    fn a_key_does_not_show_itself() {
        assert_eq!(format!("{:?}", Key([65; KEY_LEN])), "Key");
    }
}
