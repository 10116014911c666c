//! Deterministic derivation of an RSA key from a secret.
//!
//! The output must never change, because external systems verify tokens with it. A test pins one
//! key.
//!
//! Pure: no I/O, clock or randomness.

use num_bigint::BigUint;
use ring::hkdf::{KeyType, Prk};
use ring::rsa::{KeyPair, KeyPairComponents, PublicKeyComponents};

/// Length of a prime in bytes, for a 2048-bit modulus.
const PRIME_LEN: usize = 128;
const EXPONENT: u32 = 65_537;
/// Bound for trial division.
const DIVISORS: u32 = 2_000;
/// Miller-Rabin bases. FIPS 186-5 requires four rounds for random candidates.
const BASES: [u32; 8] = [2, 3, 5, 7, 11, 13, 17, 19];

/// Derives the key pair of `secret`. Takes about 100 ms.
pub(super) fn key_pair(secret: &Prk) -> KeyPair {
    let mut primes = (0_u64..).map(|number| candidate(secret, number)).filter(is_prime);
    let mut prime = || primes.next().expect("the candidate sequence is infinite");
    let (p, q) = (prime(), prime());
    let (p_1, q_1) = (&p - 1_u32, &q - 1_u32);
    let e = BigUint::from(EXPONENT);
    let inverse =
        |of: &BigUint, modulus: &BigUint| of.modinv(modulus).expect("the operands are coprime");
    let d = inverse(&e, &(&p_1 * &q_1));
    let components = KeyPairComponents {
        public_key: PublicKeyComponents { n: (&p * &q).to_bytes_be(), e: e.to_bytes_be() },
        dP: (&d % &p_1).to_bytes_be(),
        dQ: (&d % &q_1).to_bytes_be(),
        qInv: inverse(&q, &p).to_bytes_be(),
        d: d.to_bytes_be(),
        p: p.to_bytes_be(),
        q: q.to_bytes_be(),
    };
    KeyPair::from_components(&components).expect("two distinct primes form a valid key")
}

/// Returns an odd candidate with its top two bits set, so that the modulus has the full length.
fn candidate(secret: &Prk, number: u64) -> BigUint {
    let mut bytes: [u8; PRIME_LEN] = expand(secret, &[b"rsa", &number.to_be_bytes()]);
    bytes[0] |= 0b1100_0000;
    bytes[PRIME_LEN - 1] |= 1;
    BigUint::from_bytes_be(&bytes)
}

/// Whether `number` is prime and the public exponent is invertible modulo `number - 1`.
fn is_prime(number: &BigUint) -> bool {
    // Trying all odd divisors is cheaper than building a list of primes.
    if (3..DIVISORS).step_by(2).any(|divisor| number % divisor == BigUint::ZERO) {
        return false;
    }
    let (one, last) = (BigUint::from(1_u32), number - 1_u32);
    let twos = last.trailing_zeros().unwrap_or_default();
    let odd = &last >> twos;
    let passes = |base: u32| {
        let mut power = BigUint::from(base).modpow(&odd, number);
        if power == one {
            return true;
        }
        for _ in 1..twos {
            if power == last {
                return true;
            }
            power = &power * &power % number;
        }
        power == last
    };
    BASES.into_iter().all(passes) && &last % EXPONENT != BigUint::ZERO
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
    let filled = secret.expand(purpose, Length(N)).and_then(|made| made.fill(&mut bytes));
    filled.expect("the output is below the HKDF limit of 8160 bytes");
    bytes
}

#[cfg(test)]
mod tests {
    use ring::hkdf::{HKDF_SHA256, Salt};
    use sha2::Digest as _;

    use super::*;

    #[test]
    fn the_key_of_a_secret_never_changes() {
        let pair = key_pair(&Salt::new(HKDF_SHA256, b"test").extract(&[7; 32]));
        let public = PublicKeyComponents::<Vec<u8>>::from(pair.public());
        assert_eq!((public.n.len(), public.e.as_slice()), (256, &[1, 0, 1][..]));
        let digest = data_encoding::HEXLOWER.encode(&sha2::Sha256::digest(&public.n));
        assert_eq!(digest, "7b9e77caa2b102ffe4bfed3c7e4b0ac94678486aae908fbbf627fc188c42ece8");
    }

    #[test]
    fn primes_are_told_from_other_numbers() {
        // 2¹²⁷ − 1 and 2⁵²¹ − 1 are prime; a product of two primes and a power are not.
        let mersenne = |bits: u32| (BigUint::from(1_u32) << bits) - 1_u32;
        assert!(is_prime(&mersenne(127)) && is_prime(&mersenne(521)));
        assert!(!is_prime(&(mersenne(127) * mersenne(521))));
        assert!(!is_prime(&(mersenne(127) * mersenne(127))));
        assert!(!is_prime(&mersenne(257)));
    }
}
