//! Hash, UUID and decryption functions. Randomness comes from the `Host`.
//! Pure: no I/O, clock or randomness.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use md5::{Digest as _, Md5};
use rsa::pkcs1::DecodeRsaPrivateKey as _;
use rsa::pkcs8::DecodePrivateKey as _;
use rsa::rand_core::CryptoRng;
use rsa::traits::PublicKeyParts as _;
use rsa::{BoxedUint, PrivateKey};
use sha1::Sha1;
use sha2::{Sha256, Sha512};
use uuid::Uuid;

use super::{Call, CallError, Function, Outcome, fixed, number, string_result, text, variadic};

pub(super) const FUNCTIONS: &[Function] = &[
    variadic("bcrypt", &[text("str")], number("cost"), bcrypt).with_cost(|call| {
        let doublings = call.number(1).to_usize().unwrap_or(10).clamp(10, 16);
        64 << doublings
    }),
    fixed("md5", &[text("str")], |call| string_result(hex(&Md5::digest(call.text(0))))),
    fixed("rsadecrypt", &[text("ciphertext"), text("privatekey")], rsa_decrypt)
        .with_cost(|_| 100_000),
    fixed("sha1", &[text("str")], |call| string_result(hex(&Sha1::digest(call.text(0))))),
    fixed("sha256", &[text("str")], |call| string_result(hex(&Sha256::digest(call.text(0))))),
    fixed("sha512", &[text("str")], |call| string_result(hex(&Sha512::digest(call.text(0))))),
    fixed("uuidv4", &[], |call| {
        let bytes = call.host.random();
        string_result(uuid::Builder::from_random_bytes(bytes).into_uuid().to_string())
    }),
    fixed("uuidv5", &[text("namespace"), text("name")], uuid_v5),
];

fn hex(bytes: &[u8]) -> String {
    bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).map(digit).collect()
}

fn digit(value: u8) -> char {
    char::from_digit(value.into(), 16).unwrap_or('0')
}

/// Maximum bcrypt cost, which bounds the parse time.
const MAX_COST: i64 = 16;

fn bcrypt(call: &Call<'_>) -> Outcome {
    let cost = match call.arguments.len() {
        1 => 10,
        2 => call.integer(1)?,
        _ => return Err(CallError::other("bcrypt() takes no more than two arguments")),
    };
    // As in Go, a cost below the minimum selects the default.
    let cost = if cost < 4 { 10 } else { cost };
    let allowed = u32::try_from(cost).ok().filter(|_| cost <= MAX_COST).ok_or_else(|| {
        CallError::Other(format!("cost {cost} is outside the allowed range of 4 to {MAX_COST}"))
    })?;
    let hash = bcrypt::hash_with_salt(call.text(0), allowed, call.host.random())
        .map_err(|error| CallError::Other(error.to_string()))?;
    string_result(hash.format_for_version(bcrypt::Version::TwoA))
}

fn uuid_v5(call: &Call<'_>) -> Outcome {
    let namespace = match call.text(0) {
        "dns" => Uuid::NAMESPACE_DNS,
        "url" => Uuid::NAMESPACE_URL,
        "oid" => Uuid::NAMESPACE_OID,
        "x500" => Uuid::NAMESPACE_X500,
        other => Uuid::parse_str(other).map_err(|error| {
            CallError::Other(format!("uuidv5() doesn't support namespace {other} ({error})"))
        })?,
    };
    string_result(Uuid::new_v5(&namespace, call.text(1).as_bytes()).to_string())
}

fn rsa_decrypt(call: &Call<'_>) -> Outcome {
    let secret = STANDARD.decode(call.text(0)).map_err(|_| {
        let given = call.text(0);
        CallError::Other(format!(
            "failed to decode input {given:?}: cipher text must be base64-encoded"
        ))
    })?;
    let key = rsa_key(call.text(1)).ok_or_else(|| {
        CallError::other("failed to parse key: no RSA private key of 1024 to 8192 bits found")
    })?;
    let plain = decrypt(&key, &secret)
        .ok_or_else(|| CallError::other("failed to decrypt: wrong key or ciphertext"))?;
    let text =
        String::from_utf8(plain).map_err(|_| CallError::other("the result is not valid UTF-8"))?;
    string_result(text)
}

/// Decrypts a PKCS #1 v1.5 message, or returns `None` if its padding is invalid.
///
/// The library's `pkcs1v15_decrypt` hides bad padding behind a pseudorandom plaintext, so a wrong
/// key could put garbage into a job. That defence and blinding protect a key from the party that
/// supplies the ciphertext. Here the same job file supplies both.
fn decrypt(key: &PrivateKey, ciphertext: &[u8]) -> Option<Vec<u8>> {
    let ciphertext = BoxedUint::from_be_slice(ciphertext, key.n_bits_precision()).ok()?;
    let block = rsa::hazmat::rsa_decrypt_and_check(key, None::<&mut dyn CryptoRng>, &ciphertext);
    let block = block.ok()?.to_be_bytes();
    // The block is 0, 2, at least eight non-zero bytes, 0 and the message (RFC 8017, 7.2.2).
    let padded = block.get(block.len().checked_sub(key.size())?..)?.strip_prefix(&[0, 2])?;
    let end = padded.iter().position(|byte| *byte == 0).filter(|end| *end >= 8)?;
    Some(padded[end + 1..].to_vec())
}

/// Parses a PKCS #1 or PKCS #8 key from PEM. Unlike the library's PEM parser, this accepts indented
/// and re-wrapped text, which heredocs produce.
fn rsa_key(pem: &str) -> Option<PrivateKey> {
    let (_, rest) = pem.split_once("-----BEGIN ")?;
    let (label, rest) = rest.split_once("-----")?;
    let (body, _) = rest.split_once("-----END ")?;
    let der = STANDARD.decode(body.split_whitespace().collect::<String>()).ok()?;
    match label {
        "RSA PRIVATE KEY" => PrivateKey::from_pkcs1_der(&der).ok(),
        "PRIVATE KEY" => PrivateKey::from_pkcs8_der(&der).ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A throwaway key from `openssl genrsa 1024`, in both encodings.
    const PKCS1: &str = "\
-----BEGIN RSA PRIVATE KEY-----
MIICWwIBAAKBgQCtRoFAgH4QdnNnkp1EClSmeg3ssekikpg181uBZhXMO4ubEvQ6
V4RfMf86fOR4Bl1JOlQl65hZVKW75QnkAsq+dG9viyDfgsa0z8937zbSg/RfbCs0
Y46ogYZM8M2tr2Mtvhj2wuwOp7aac4zGEgRtV2YdvuweUB2P2gvlaR6ahwIDAQAB
AoGAOHgXu1ukudzAc2qWkgwD1lVEoHTCk5/OtxZeJeeNBwgI0Tr2GOVYoGV81iTJ
mEwKrsixj8Id3k71zCwycvpt8+ZTWqw65cTwozBOJ2AyiuMHbo3BtP8u0gQs9COj
+AqV5eR9piE1m+rWxLBJHr6s1DJ1+jBawv0Y1OLnrEFg0yECQQDXH9wtQgq7I9wU
qTe4viNlzSUGArt4OehFUZPpQWbcOCrEVblEVJ8S9wMONcAablJWSsqMS0pVEICC
eq4/1yPJAkEAzjMDQBP6TGPGJCfoo0hXyrnS2TjP+dYjkHsaA6OhJVJeTiyv1P2j
4hlHARDwol64FEhQLFwt5wMo2gqrS1rTzwJAfyMpMOYzCV6sFtnbQKe+q8+N7ft3
aBpxF2abD+PDMqtPOzGeiK+qQ78QYzmJCxXgO3eANWHZ0GQsTvDKQpiXYQJAPb44
su9Ie6dEpX7twjbfUuzhnfnNDNp6O8EgwQY2Mp6/blkjLXvlnsZC5KbV50jFhg1B
NIdFl27yxJd9Q0snMQJAHg4Y7v69WgeNfgHH14AV2wrrBEWYaj/IReiZpB4sLvqH
cV8LX21hAVV8Uk8sLqfkeQn3u00KV1bcmR5hRvo8cA==
-----END RSA PRIVATE KEY-----";
    const PKCS8: &str = "\
-----BEGIN PRIVATE KEY-----
MIICdQIBADANBgkqhkiG9w0BAQEFAASCAl8wggJbAgEAAoGBAK1GgUCAfhB2c2eS
nUQKVKZ6Deyx6SKSmDXzW4FmFcw7i5sS9DpXhF8x/zp85HgGXUk6VCXrmFlUpbvl
CeQCyr50b2+LIN+CxrTPz3fvNtKD9F9sKzRjjqiBhkzwza2vYy2+GPbC7A6ntppz
jMYSBG1XZh2+7B5QHY/aC+VpHpqHAgMBAAECgYA4eBe7W6S53MBzapaSDAPWVUSg
dMKTn863Fl4l540HCAjROvYY5VigZXzWJMmYTAquyLGPwh3eTvXMLDJy+m3z5lNa
rDrlxPCjME4nYDKK4wdujcG0/y7SBCz0I6P4CpXl5H2mITWb6tbEsEkevqzUMnX6
MFrC/RjU4uesQWDTIQJBANcf3C1CCrsj3BSpN7i+I2XNJQYCu3g56EVRk+lBZtw4
KsRVuURUnxL3Aw41wBpuUlZKyoxLSlUQgIJ6rj/XI8kCQQDOMwNAE/pMY8YkJ+ij
SFfKudLZOM/51iOQexoDo6ElUl5OLK/U/aPiGUcBEPCiXrgUSFAsXC3nAyjaCqtL
WtPPAkB/Iykw5jMJXqwW2dtAp76rz43t+3doGnEXZpsP48Myq087MZ6Ir6pDvxBj
OYkLFeA7d4A1YdnQZCxO8MpCmJdhAkA9vjiy70h7p0Slfu3CNt9S7OGd+c0M2no7
wSDBBjYynr9uWSMte+WexkLkptXnSMWGDUE0h0WXbvLEl31DSycxAkAeDhju/r1a
B41+AcfXgBXbCusERZhqP8hF6JmkHiwu+odxXwtfbWEBVXxSTywup+R5Cfe7TQpX
VtyZHmFG+jxw
-----END PRIVATE KEY-----";
    /// The output of `openssl pkeyutl -encrypt` for that key.
    const CIPHERTEXT: &str = "\
        aRk4Fq+wO+WNfWLq2Nrm2OPmhpiq53odpfScJG4cbuxxJcclJy7cpltKk1n8HQVYp6HJbKZbn3iuFPVc+YNgVgei\
        /5PZzksgKjDxyir3G3LCv4WUpeIRsYY/VgoRlSiepmPF2P+AYK32tlRsXj671HPtWDOH/Us3YhFPjIyG7H8=";

    #[test]
    fn decrypts_openssl_output_with_either_key_encoding() {
        let ciphertext = STANDARD.decode(CIPHERTEXT).unwrap();
        for pem in [PKCS1.to_owned(), PKCS8.to_owned(), PKCS1.replace('\n', "\r\n    ")] {
            let plaintext = decrypt(&rsa_key(&pem).unwrap(), &ciphertext);
            assert_eq!(plaintext.as_deref(), Some("hello, wörld".as_bytes()));
        }
    }

    #[test]
    fn corrupt_ciphertext_is_rejected() {
        let (key, ciphertext) = (rsa_key(PKCS1).unwrap(), STANDARD.decode(CIPHERTEXT).unwrap());
        for index in 0..ciphertext.len() {
            let mut corrupt = ciphertext.clone();
            corrupt[index] ^= 1;
            assert_eq!(decrypt(&key, &corrupt), None, "byte {index}");
        }
        for length in [0, 1, 128, 129, 1_000] {
            assert_eq!(decrypt(&key, &vec![0xff; length]), None, "{length} bytes");
        }
    }

    #[test]
    fn malformed_keys_are_rejected() {
        let truncated: Vec<_> = PKCS1.lines().filter(|line| line.len() != 64).collect();
        for pem in
            ["", &truncated.join("\n"), &PKCS1.replace("RSA ", ""), &PKCS1.replace("RSA", "EC")]
        {
            assert!(rsa_key(pem).is_none(), "{pem}");
        }
    }
}
