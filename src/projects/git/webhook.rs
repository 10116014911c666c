//! Authenticates a webhook. Its payload is never parsed, because a delivery only starts a fetch.
//!
//! Pure: no I/O, clock or randomness.

use data_encoding::{BASE64, HEXLOWER_PERMISSIVE};
use hmac::{Hmac, Mac as _};
use sha2::Sha256;
use stead_model::acl::Secret;

/// Starts a signing token of the Standard Webhooks specification. The key follows in Base64.
const TOKEN_PREFIX: &str = "whsec_";

fn signing_key(secret: &str) -> Option<Vec<u8>> {
    BASE64.decode(secret.strip_prefix(TOKEN_PREFIX)?.as_bytes()).ok()
}

/// Checks a secret that the user has chosen.
pub(crate) fn parse_secret(text: &str) -> Result<Secret, &'static str> {
    let text = text.trim();
    if !(16..=200).contains(&text.len()) || !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err("invalid webhook secret: expected 16 to 200 ASCII characters without spaces");
    }
    if text.starts_with(TOKEN_PREFIX) && signing_key(text).is_none() {
        return Err("invalid signing token: expected Base64 after `whsec_`");
    }
    Ok(text.to_owned().into())
}

/// Checks a line with a proof, followed by the signed content. The proof is the content's
/// HMAC-SHA256, in hexadecimal or as a list of `v1,BASE64`, or from GitLab the secret itself. All
/// comparisons take constant time.
pub fn is_authentic(secret: &Secret, delivery: &[u8]) -> bool {
    let mut parts = delivery.splitn(2, |byte| *byte == b'\n');
    let proof = parts.next().and_then(|it| std::str::from_utf8(it).ok()).unwrap_or_default();
    let key = signing_key(secret.reveal()).filter(|_| proof.contains("v1,"));
    let key = key.unwrap_or_else(|| secret.reveal().into());
    let Ok(mut mac) = Hmac::<Sha256>::new_from_slice(&key) else { return false };
    mac.update(parts.next().unwrap_or_default());
    let mut tags = proof.split(' ').filter_map(|tag| match tag.strip_prefix("v1,") {
        Some(tag) => BASE64.decode(tag.as_bytes()).ok(),
        None => HEXLOWER_PERMISSIVE.decode(tag.trim_start_matches("sha256=").as_bytes()).ok(),
    });
    !key.is_empty() && (secret.is(proof) || tags.any(|tag| mac.clone().verify_slice(&tag).is_ok()))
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
