//! Generates data sets that resemble the volumes of a few apps.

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
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() < length {
            bytes.extend_from_slice(&self.next().to_le_bytes());
        }
        bytes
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

/// Numbers of photos of 3 MB, tables of 10 MB, and text files of up to 12 kB.
pub(crate) struct DataSet {
    photos: usize,
    tables: usize,
    documents: usize,
    bytes: u64,
    random: Random,
}

impl DataSet {
    pub(crate) fn named(name: &str) -> Self {
        let (photos, tables, documents) = match name {
            "tiny" => (2, 0, 200),
            "300mb" => (50, 12, 5000),
            "3gb" => (500, 90, 99_410),
            _ => panic!("invalid data set `{name}`: expected `tiny`, `300mb` or `3gb`"),
        };
        Self { photos, tables, documents, bytes: 0, random: Random(0x2545_f491_4f6c_dd1d) }
    }

    pub(crate) fn files(&self) -> usize {
        self.photos + self.tables + self.documents
    }

    /// Writes all files, and returns their size.
    pub(crate) fn generate(&mut self, root: &Path) -> u64 {
        let photos: u64 = (0..self.photos).map(|number| self.photo(root, number)).sum();
        let table = |it| write(&root.join(format!("database/{it}")), &self.random.rows(10_000_000));
        let tables: u64 = (0..self.tables).map(table).sum();
        let documents: u64 = (0..self.documents).map(|number| self.document(root, number)).sum();
        self.bytes = photos + tables + documents;
        self.bytes
    }

    /// Rewrites every 100th text file, and then photos until 1 % of the bytes are new. Returns the
    /// size of those files.
    pub(crate) fn change(&mut self, root: &Path) -> u64 {
        let mut changed: u64 =
            (0..self.documents).step_by(100).map(|it| self.document(root, it)).sum();
        for number in 0..self.photos {
            if changed < self.bytes / 100 {
                changed += self.photo(root, number);
            }
        }
        changed
    }

    fn photo(&mut self, root: &Path, number: usize) -> u64 {
        write(&root.join(format!("photos/{number}.jpg")), &self.random.noise(3_000_000))
    }

    fn document(&mut self, root: &Path, number: usize) -> u64 {
        let length = usize::try_from(self.random.next() % 12_000).unwrap();
        let path = root.join(format!("documents/{}/{number}.txt", number / 25));
        write(&path, &self.random.rows(length))
    }
}

fn write(path: &Path, content: &[u8]) -> u64 {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, content).unwrap();
    content.len() as u64
}
