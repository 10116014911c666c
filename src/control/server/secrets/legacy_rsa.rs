//! The RSA key that stead 0.1.0 derives from a root key.
//!
//! Root keys in the 0.1.0 format keep this key until they are removed, so that their tokens stay
//! valid. The result must never change; tests here and in `signing.rs` pin it to 0.1.0.
//!
//! Pure: no I/O, clock or randomness.

use std::num::NonZeroU32;

use crypto_bigint::{BoxedUint, Limb, NonZero};
use crypto_primes::{Flavor, is_prime};
use ring::hkdf::Prk;
use rsa::PrivateKey;

use super::cipher::expand;

/// Length of a prime in bytes, for a 2048-bit modulus.
const PRIME_LEN: usize = 128;
const PUBLIC_EXPONENT: u32 = 65_537;
/// Bound for trial division, which only saves time.
const MAX_TRIAL_DIVISOR: u32 = 2_000;

/// Derives the key of `secret`. Its primes are the first two usable candidates.
pub(super) fn derive(secret: &Prk) -> rsa::Result<PrivateKey> {
    let candidates = (0_u64..).map(|counter| candidate(secret, counter));
    let primes = candidates.filter(is_usable).take(2).collect();
    PrivateKey::from_primes(primes, PUBLIC_EXPONENT.into())
}

/// Returns an odd number with its top two bits set, so that the modulus has the full length.
fn candidate(secret: &Prk, counter: u64) -> BoxedUint {
    let mut bytes: [u8; PRIME_LEN] = expand(secret, &[b"rsa", &counter.to_be_bytes()]);
    bytes[0] |= 0b1100_0000;
    bytes[PRIME_LEN - 1] |= 1;
    BoxedUint::from_be_slice_vartime(&bytes)
}

/// Whether `candidate` is prime and the public exponent is invertible modulo `candidate - 1`.
fn is_usable(candidate: &BoxedUint) -> bool {
    let remainder = |divisor: u32| {
        NonZeroU32::new(divisor).map(|divisor| candidate.rem_limb(NonZero::<Limb>::from(divisor)))
    };
    (3..MAX_TRIAL_DIVISOR).step_by(2).all(|divisor| remainder(divisor) != Some(Limb::ZERO))
        && remainder(PUBLIC_EXPONENT) != Some(Limb::ONE)
        && is_prime(Flavor::Any, candidate)
}

#[cfg(test)]
mod tests {
    use ring::hkdf::{HKDF_SHA256, Salt};
    use rsa::traits::PublicKeyParts as _;
    use sha2::Digest as _;

    use super::*;

    #[test]
    fn derives_the_same_key_as_0_1_0() {
        let key = derive(&Salt::new(HKDF_SHA256, b"test").extract(&[7; 32])).unwrap();
        assert_eq!((key.n_bytes().len(), &*key.e_bytes()), (256, &[1, 0, 1][..]));
        let digest = data_encoding::HEXLOWER.encode(&sha2::Sha256::digest(key.n_bytes()));
        assert_eq!(digest, "7b9e77caa2b102ffe4bfed3c7e4b0ac94678486aae908fbbf627fc188c42ece8");
    }
}
