//! The agent's log file and its rotation. As in Nomad, the active file keeps its name, and a
//! rotated one is named `NAME-NANOSECONDS.EXTENSION`.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use nix::fcntl::OFlag;
use stead_config::LogFileConfig;

/// An open log file. Times are Unix nanoseconds.
#[derive(Debug)]
pub(super) struct LogFile {
    pub(super) config: LogFileConfig,
    file: File,
    size: u64,
    created: i64,
}

/// Opens a regular file. The directory may belong to another user, who could plant a symlink.
pub(in crate::agent) fn open_regular(
    options: &mut fs::OpenOptions,
    path: &Path,
) -> io::Result<File> {
    let file = options.custom_flags((OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK).bits()).open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    Ok(file)
}

impl LogFile {
    /// Opens the file for appending, and creates its directory if necessary.
    pub(super) fn open(config: LogFileConfig, now: i64) -> io::Result<Self> {
        fs::DirBuilder::new().recursive(true).mode(0o755).create(directory(&config.path))?;
        let file =
            open_regular(File::options().create(true).append(true).mode(0o640), &config.path)?;
        let metadata = file.metadata()?;
        let birth = metadata.created().ok().filter(|_| metadata.len() > 0);
        let birth = birth.and_then(|time| time.duration_since(SystemTime::UNIX_EPOCH).ok());
        let created = birth.and_then(|time| i64::try_from(time.as_nanos()).ok()).unwrap_or(now);
        Ok(Self { config, file, size: metadata.len(), created })
    }

    /// Appends a line, after rotating the file if that is due. The line is written even if the
    /// rotation fails.
    pub(super) fn write(&mut self, line: &[u8], now: i64) -> io::Result<()> {
        let age = Duration::from_nanos(now.saturating_sub(self.created).max(0).unsigned_abs());
        let is_full = (1..=self.size).contains(&self.config.max_bytes);
        let is_due = self.size > 0 && (is_full || age >= self.config.max_age);
        let rotated = if is_due { self.rotate(now) } else { Ok(()) };
        self.file.write_all(line)?;
        self.size += line.len() as u64;
        rotated
    }

    fn rotate(&mut self, now: i64) -> io::Result<()> {
        let path = &self.config.path;
        let dir = directory(path).to_owned();
        let prefix = format!("{}-", path.file_stem().unwrap_or_default().display());
        let suffix =
            path.extension().map_or_else(|| ".log".to_owned(), |end| format!(".{}", end.display()));
        match fs::rename(path, dir.join(format!("{prefix}{now}{suffix}"))) {
            // Another program may have moved the file.
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(()) | Err(_) => {}
        }
        *self = Self::open(self.config.clone(), now)?;
        if self.config.max_files == 0 {
            return Ok(());
        }
        let rotated = |entry: fs::DirEntry| {
            let name = entry.file_name().into_string().ok()?;
            let time = name.strip_prefix(&prefix)?.strip_suffix(&suffix)?;
            // A short number, as in `agent-2.log`, is the name of another log.
            Some((time.parse::<u64>().ok().filter(|_| time.len() >= 18)?, entry.path()))
        };
        let mut old: Vec<(u64, PathBuf)> =
            fs::read_dir(dir)?.flatten().filter_map(rotated).collect();
        old.sort();
        old.iter().rev().skip(self.config.max_files).try_for_each(|(_, path)| fs::remove_file(path))
    }
}

fn directory(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or_else(|| Path::new("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: i64 = 1_800_000_000_000_000_000;

    fn config(path: PathBuf) -> LogFileConfig {
        LogFileConfig { path, max_bytes: 4, max_age: Duration::from_nanos(100), max_files: 2 }
    }

    #[test]
    fn rotates_by_size_and_age_and_deletes_only_its_own_old_files() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("a-2.log"), "other").unwrap();
        let mut file = LogFile::open(config(dir.path().join("a.log")), START).unwrap();
        for (after, line) in
            [(1, "1\n"), (2, "2\n"), (3, "3\n"), (4, "4\n"), (5, "5\n"), (105, "6\n")]
        {
            file.write(line.as_bytes(), START + after).unwrap();
        }
        let mut paths: Vec<_> = fs::read_dir(&dir).unwrap().map(|it| it.unwrap().path()).collect();
        paths.sort();
        let texts: Vec<_> = paths.iter().map(|path| fs::read_to_string(path).unwrap()).collect();
        assert_eq!(texts, ["3\n4\n", "5\n", "other", "6\n"]);
    }

    #[test]
    fn a_symlink_is_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("target", dir.path().join("a.log")).unwrap();
        assert!(LogFile::open(config(dir.path().join("a.log")), START).is_err());
        assert!(!dir.path().join("target").exists());
    }
}
