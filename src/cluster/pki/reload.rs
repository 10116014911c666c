//! Reloads certificates when their files change, so that renewal needs no restart.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use stead_sys::error;

use super::tls::TlsError;

/// Modification time of each file.
type Changed = Vec<Option<SystemTime>>;

/// A value built from certificate files and rebuilt when they change.
pub(crate) struct Renewed<T> {
    paths: Vec<PathBuf>,
    read: Box<dyn Fn() -> Result<T, TlsError> + Send + Sync>,
    /// Held while the files are read, so that only one connection reloads them.
    known: Mutex<Known<T>>,
}

struct Known<T> {
    /// The current value, and the modification times of the files it was built from.
    made: T,
    of: Changed,
    /// Modification times of the last files that failed to load. They are retried, but logged only
    /// once.
    refused: Option<Changed>,
}

impl<T: Clone> Renewed<T> {
    /// Builds the value with `read`. The first load must succeed. A later failure is logged and
    /// keeps the previous value.
    pub(crate) fn open<'a>(
        paths: impl IntoIterator<Item = &'a PathBuf>,
        read: impl Fn() -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Self, TlsError> {
        let paths: Vec<PathBuf> = paths.into_iter().cloned().collect();
        let known = Mutex::new(Known { of: changed(&paths), made: read()?, refused: None });
        Ok(Self { paths, read: Box::new(read), known })
    }

    /// Returns the current value, reloading it first if a file changed. Costs one `stat` per file.
    pub(crate) fn newest(&self) -> T {
        let changed = changed(&self.paths);
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if known.of != changed {
            match (self.read)() {
                Ok(renewed) => {
                    tracing::info!(files = ?self.paths, "reloaded the TLS certificate");
                    (known.made, known.of) = (renewed, changed);
                }
                Err(_) if known.refused.as_ref() == Some(&changed) => {}
                // The other files may not be written or readable yet.
                Err(error) => {
                    known.refused = Some(changed);
                    tracing::warn!(error = %error::chain(&error), "failed to reload the TLS certificate; keeping the previous one");
                }
            }
        }
        known.made.clone()
    }
}

impl<T> fmt::Debug for Renewed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Renewed").field(&self.paths).finish()
    }
}

fn changed(paths: &[PathBuf]) -> Changed {
    let modified = |path: &Path| std::fs::metadata(path).and_then(|found| found.modified()).ok();
    paths.iter().map(|path| modified(path)).collect()
}

#[cfg(test)]
mod tests {
    use super::super::tls::certified_key;
    use super::*;

    #[test]
    fn a_new_certificate_is_taken_and_a_broken_one_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let (cert, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
        let open = || {
            let files = (cert.clone(), key.clone());
            Renewed::open([&cert, &key], move || certified_key(&files.0, &files.1))
        };
        let write = |name: &str| {
            let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
            std::fs::write(&cert, made.cert.pem()).unwrap();
            std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();
            made.cert.der().clone()
        };
        let age = |secs| {
            let time = SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(secs);
            std::fs::File::open(&cert).unwrap().set_modified(time).unwrap();
        };
        let first = write("a.example");
        age(1);
        let renewed = open().unwrap();
        assert_eq!(renewed.newest().cert[0], first);
        let second = write("b.example");
        age(2);
        assert_eq!(renewed.newest().cert[0], second);
        std::fs::write(&cert, "half a").unwrap();
        age(3);
        assert_eq!(renewed.newest().cert[0], second);
        assert!(open().unwrap_err().to_string().contains("cert.pem"));
        let third = write("c.example");
        let key_age = renewed.known.lock().unwrap().refused.as_ref().unwrap()[1].unwrap();
        std::fs::File::open(&key).unwrap().set_modified(key_age).unwrap();
        age(3);
        assert_eq!(renewed.newest().cert[0], third, "a failed load is retried");
    }
}
