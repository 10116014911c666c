//! The generated values of an installation. They follow from a secret seed, so that an installation
//! gets the ports and names that its review showed.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

const ALPHANUMERIC: &[u8] = b"abcdefghijklmnopqrstuvwxyz0123456789";
const HEX: &[u8] = b"0123456789abcdef";

pub(crate) struct Generator {
    rng: StdRng,
    /// Unix seconds.
    pub(crate) now: i64,
}

impl Generator {
    pub(crate) fn new(seed: [u8; 32], now: i64) -> Self {
        Self { rng: StdRng::from_seed(seed), now }
    }

    fn text(&mut self, alphabet: &[u8], length: usize) -> String {
        (0..length)
            .map(|_| char::from(alphabet[self.rng.random_range(0..alphabet.len())]))
            .collect()
    }

    /// Returns letters and digits, which need no quoting in a URL or a shell.
    pub(crate) fn password(&mut self, length: usize) -> String {
        self.text(ALPHANUMERIC, length)
    }

    pub(crate) fn hex(&mut self, length: usize) -> String {
        self.text(HEX, length)
    }

    pub(crate) fn bytes(&mut self, count: usize) -> Vec<u8> {
        (0..count).map(|_| self.rng.random::<u8>()).collect()
    }

    pub(crate) fn uuid(&mut self) -> String {
        uuid::Builder::from_random_bytes(self.rng.random::<u128>().to_le_bytes())
            .into_uuid()
            .to_string()
    }

    /// Returns a port below those that the scheduler assigns.
    pub(crate) fn port(&mut self) -> u16 {
        self.rng.random_range(10_000..20_000)
    }
}
