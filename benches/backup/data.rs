//! Generates the data set: about 300 MB that resemble the volumes of a few apps.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;

/// A xorshift generator, so that every run has the same data.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    fn noise(&mut self, length: usize) -> Vec<u8> {
        (0..length / 8).flat_map(|_| self.next().to_le_bytes()).collect()
    }

    fn rows(&mut self, length: usize) -> Vec<u8> {
        let mut text = String::with_capacity(length + 100);
        while text.len() < length {
            let (id, user, state) = (self.next() % 10_000_000, self.next() % 500, self.next() % 4);
            writeln!(text, "{id}\tuser{user}@example.com\t2025-03-14 09:26:53\tstate={state}")
                .unwrap();
        }
        text.into_bytes()
    }
}

/// Writes 50 photos of 3 MB, 12 tables of 10 MB, and 5,000 text files of up to 12 kB.
pub(crate) fn generate(root: &Path) {
    let mut random = Random(0x2545_f491_4f6c_dd1d);
    let write = |name: String, content: Vec<u8>| {
        let path = root.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    };
    for number in 0..50 {
        write(format!("photos/{number}.jpg"), random.noise(3_000_000));
    }
    for number in 0..12 {
        write(format!("database/{number}"), random.rows(10_000_000));
    }
    for number in 0..5000 {
        let length = usize::try_from(random.next() % 12_000).unwrap();
        write(format!("documents/{}/{number}.txt", number / 25), random.rows(length));
    }
}
