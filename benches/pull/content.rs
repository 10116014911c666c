//! Generates file contents that gzip compresses about as well as programs and libraries.

const DICTIONARY_BYTES: usize = 8192;

/// A xorshift generator, so that every run has the same data.
pub(crate) struct Content {
    state: u64,
    dictionary: Vec<u8>,
}

impl Content {
    pub(crate) fn new() -> Self {
        let mut content = Self { state: 0x2545_f491_4f6c_dd1d, dictionary: Vec::new() };
        let bytes = (0..DICTIONARY_BYTES).map(|_| u8::try_from(content.below(128)).unwrap());
        let dictionary = bytes.collect();
        Self { dictionary, ..content }
    }

    /// Returns a number less than `limit`.
    pub(crate) fn below(&mut self, limit: usize) -> usize {
        self.state ^= self.state << 13;
        self.state ^= self.state >> 7;
        self.state ^= self.state << 17;
        usize::try_from(self.state >> 32).unwrap() % limit
    }

    /// Returns short pieces of the dictionary, which become a mix of matches and literals.
    pub(crate) fn bytes(&mut self, length: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(length + 32);
        while bytes.len() < length {
            let (start, piece) = (self.below(DICTIONARY_BYTES - 32), 1 + self.below(17));
            bytes.extend_from_slice(&self.dictionary[start..start + piece]);
        }
        bytes.truncate(length);
        bytes
    }
}
