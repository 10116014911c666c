//! Authenticates a webhook. Its payload is never parsed, because a delivery only starts a fetch.
//!
//! Pure: no I/O, clock or randomness.

use data_encoding::HEXLOWER_PERMISSIVE;
use hmac::{Hmac, Mac as _};
use sha2::Sha256;
use stead_model::acl::Secret;

/// Checks a line with a proof, followed by the payload. The proof is the payload's HMAC-SHA256, or
/// from GitLab the secret itself. Both comparisons take constant time.
pub fn is_authentic(secret: &Secret, delivery: &[u8]) -> bool {
    let mut parts = delivery.splitn(2, |byte| *byte == b'\n');
    let proof = parts.next().and_then(|it| std::str::from_utf8(it).ok()).unwrap_or_default();
    let tag = HEXLOWER_PERMISSIVE.decode(proof.trim_start_matches("sha256=").as_bytes());
    let Ok(mut mac) = Hmac::<Sha256>::new_from_slice(secret.reveal().as_bytes()) else {
        return false;
    };
    mac.update(parts.next().unwrap_or_default());
    !secret.reveal().is_empty()
        && (secret.is(proof) || tag.is_ok_and(|tag| mac.verify_slice(&tag).is_ok()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delivery_needs_its_signature_or_the_secret() {
        // Test case 2 of RFC 4231.
        let tag = "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843";
        let payload = "what do ya want for nothing?";
        let accepts = |text: String| is_authentic(&"Jefe".to_owned().into(), text.as_bytes());
        assert!(
            accepts(format!("{tag}\n{payload}")) && accepts(format!("sha256={tag}\n{payload}"))
        );
        assert!(accepts("Jefe\n{}".to_owned()));
        assert!(!accepts(format!("{tag}\n{payload}!")) && !accepts(format!("{tag:.8}\n{payload}")));
        assert!(!accepts(String::new()) && !is_authentic(&Secret::default(), b"\n"));
    }
}
