//! Reloads certificates when their files change, so that renewal needs no restart.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::SystemTime;

use stead_sys::error;

use super::tls::TlsError;
use crate::lock;

/// Modification time of each file.
type ModTimes = Vec<Option<SystemTime>>;

/// A value built from certificate files and rebuilt when they change.
pub struct Reloading<T> {
    /// Held while the files are read, so that only one connection reloads them.
    loaded: Mutex<Loaded<T>>,
}

#[derive(Clone)]
struct Loaded<T> {
    paths: Vec<PathBuf>,
    read: Arc<dyn Fn() -> Result<T, TlsError> + Send + Sync>,
    /// The current value, and the modification times of the files it was built from.
    value: T,
    times: ModTimes,
    /// Modification times of the last files that failed to load. They are retried, but logged only
    /// once.
    failed_times: Option<ModTimes>,
}

impl<T: Clone> Reloading<T> {
    /// Builds the value with `read`. The first load must succeed. A later failure is logged and
    /// keeps the previous value.
    pub fn open<'a>(
        paths: impl IntoIterator<Item = &'a PathBuf>,
        read: impl Fn() -> Result<T, TlsError> + Send + Sync + 'static,
    ) -> Result<Self, TlsError> {
        let paths: Vec<PathBuf> = paths.into_iter().cloned().collect();
        let (times, value) = (mod_times(&paths), read()?);
        let loaded = Loaded { paths, read: Arc::new(read), value, times, failed_times: None };
        Ok(Self { loaded: Mutex::new(loaded) })
    }

    /// Switches to the files and the value of `other`.
    pub fn replace(&self, other: &Self) {
        let other = other.loaded.lock().unwrap_or_else(PoisonError::into_inner).clone();
        *lock(&self.loaded) = other;
    }

    /// Returns the current value, reloading it first if a file changed. Costs one `stat` per file.
    pub fn current(&self) -> T {
        let mut loaded = lock(&self.loaded);
        let mod_times = mod_times(&loaded.paths);
        if loaded.times != mod_times {
            match (loaded.read)() {
                Ok(reloaded) => {
                    tracing::info!(files = ?loaded.paths, "reloaded the TLS certificate");
                    (loaded.value, loaded.times) = (reloaded, mod_times);
                }
                Err(_) if loaded.failed_times.as_ref() == Some(&mod_times) => {}
                // The other files may not be written or readable yet.
                Err(error) => {
                    loaded.failed_times = Some(mod_times);
                    tracing::warn!(error = %error::chain(&error), "failed to reload the TLS certificate; keeping the previous one");
                }
            }
        }
        loaded.value.clone()
    }
}

impl<T> fmt::Debug for Reloading<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloading").finish_non_exhaustive()
    }
}

fn mod_times(paths: &[PathBuf]) -> ModTimes {
    let modified = |path: &Path| std::fs::metadata(path).and_then(|found| found.modified()).ok();
    paths.iter().map(|path| modified(path)).collect()
}

#[cfg(test)]
mod tests {
    use super::super::tls::certified_key;
    use super::*;

    #[test]
    fn new_certificate_is_loaded_and_invalid_one_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        let (cert, key) = (dir.path().join("cert.pem"), dir.path().join("key.pem"));
        let open = || {
            let files = (cert.clone(), key.clone());
            Reloading::open([&cert, &key], move || certified_key(&files.0, &files.1))
        };
        let write = |name: &str| {
            let value = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
            std::fs::write(&cert, value.cert.pem()).unwrap();
            std::fs::write(&key, value.signing_key.serialize_pem()).unwrap();
            value.cert.der().clone()
        };
        let age = |secs| {
            let time = SystemTime::UNIX_EPOCH + std::time::Duration::from_secs(secs);
            std::fs::File::open(&cert).unwrap().set_modified(time).unwrap();
        };
        let first = write("a.example");
        age(1);
        let reloaded = open().unwrap();
        assert_eq!(reloaded.current().cert[0], first);
        let second = write("b.example");
        age(2);
        assert_eq!(reloaded.current().cert[0], second);
        std::fs::write(&cert, "half a").unwrap();
        age(3);
        assert_eq!(reloaded.current().cert[0], second);
        assert!(open().unwrap_err().to_string().contains("cert.pem"));
        let third = write("c.example");
        let key_age = reloaded.loaded.lock().unwrap().failed_times.as_ref().unwrap()[1].unwrap();
        std::fs::File::open(&key).unwrap().set_modified(key_age).unwrap();
        age(3);
        assert_eq!(reloaded.current().cert[0], third, "a failed load is retried");
    }
}
