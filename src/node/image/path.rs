//! Parses and validates the paths of layer entries, including whiteouts.
//! Pure: no I/O, clock or randomness.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

const WHITEOUT: &[u8] = b".wh.";
const OPAQUE: &[u8] = b".wh..wh..opq";

/// Meaning of a path in a layer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum EntryPath<'a> {
    /// The layer's root itself.
    Root,
    /// `name` in the directory `parent`, which is relative and may be empty.
    Entry { parent: PathBuf, name: &'a OsStr },
    /// Hides `name` in `parent` in all lower layers.
    Whiteout { parent: PathBuf, name: &'a OsStr },
    /// Hides the contents of `parent` in all lower layers.
    Opaque { parent: PathBuf },
    /// AUFS metadata.
    Ignored,
}

/// Reason a path cannot be unpacked.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    #[error("path escapes the image with `..`")]
    Escape,
    #[error("path contains a NUL byte")]
    Zero,
    #[error("path is longer than 4095 bytes")]
    Long,
    #[error("path is empty")]
    Empty,
    #[error("invalid whiteout path")]
    Whiteout,
}

/// Splits a path into components. A leading `/` means the layer's root, as in other tar readers.
/// `..` is resolved lexically, as Go's `filepath.Clean` does, and must not leave the root.
fn parts(path: &[u8]) -> Result<Vec<&OsStr>, PathError> {
    if path.is_empty() {
        return Err(PathError::Empty);
    }
    if path.len() > 4095 {
        return Err(PathError::Long);
    }
    if path.contains(&0) {
        return Err(PathError::Zero);
    }
    let mut parts = Vec::new();
    for part in path.split(|byte| *byte == b'/') {
        match part {
            b"" | b"." => {}
            b".." if parts.pop().is_some() || path.starts_with(b"/") => {}
            b".." => return Err(PathError::Escape),
            part => parts.push(OsStr::from_bytes(part)),
        }
    }
    Ok(parts)
}

impl<'a> EntryPath<'a> {
    /// Parses the path of a layer entry.
    pub(crate) fn parse(path: &'a [u8]) -> Result<Self, PathError> {
        let parts = parts(path)?;
        let Some((name, parents)) = parts.split_last() else { return Ok(Self::Root) };
        if parents.iter().any(|part| part.as_bytes().starts_with(WHITEOUT)) {
            return if parents.iter().any(|part| part.as_bytes().starts_with(b".wh..wh.")) {
                Ok(Self::Ignored)
            } else {
                Err(PathError::Whiteout)
            };
        }
        let parent = parents.iter().collect();
        let Some(removed) = name.as_bytes().strip_prefix(WHITEOUT) else {
            return Ok(Self::Entry { parent, name });
        };
        if name.as_bytes() == OPAQUE {
            return Ok(Self::Opaque { parent });
        }
        if removed.starts_with(WHITEOUT) {
            return Ok(Self::Ignored);
        }
        match removed {
            b"" | b"." | b".." => Err(PathError::Whiteout),
            removed => Ok(Self::Whiteout { parent, name: OsStr::from_bytes(removed) }),
        }
    }

    /// Parses the target of a hard link, which is a path in the same layer.
    pub(crate) fn link_target(path: &'a [u8]) -> Result<(PathBuf, &'a OsStr), PathError> {
        let parts = parts(path)?;
        let (name, parents) = parts.split_last().ok_or(PathError::Empty)?;
        Ok((parents.iter().collect(), name))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn paths_are_parsed_as_specified() {
        let entry = |parent: &str, name| {
            Ok(EntryPath::Entry { parent: parent.into(), name: OsStr::new(name) })
        };
        let whiteout = |parent: &str, name| {
            Ok(EntryPath::Whiteout { parent: parent.into(), name: OsStr::new(name) })
        };
        for (path, entry_path) in [
            ("./", Ok(EntryPath::Root)),
            ("/", Ok(EntryPath::Root)),
            ("a", entry("", "a")),
            ("/etc//./passwd", entry("etc", "passwd")),
            ("dir/", entry("", "dir")),
            ("a/.wh.b", whiteout("a", "b")),
            (".wh.b", whiteout("", "b")),
            (".wh....", whiteout("", "...")),
            ("a/.wh..wh..opq", Ok(EntryPath::Opaque { parent: "a".into() })),
            (".wh..wh.plnk", Ok(EntryPath::Ignored)),
            (".wh..wh.plnk/1.2", Ok(EntryPath::Ignored)),
            ("", Err(PathError::Empty)),
            ("a/../b", entry("", "b")),
            ("/../a/b/../c", entry("a", "c")),
            ("a/../../b", Err(PathError::Escape)),
            ("..", Err(PathError::Escape)),
            ("a\0b", Err(PathError::Zero)),
            (".wh.", Err(PathError::Whiteout)),
            (".wh..", Err(PathError::Whiteout)),
            (".wh...", Err(PathError::Whiteout)),
            ("a/.wh.b/c", Err(PathError::Whiteout)),
        ] {
            assert_eq!(EntryPath::parse(path.as_bytes()), entry_path, "{path}");
        }
        assert_eq!(EntryPath::parse(&[b'a'; 5000]), Err(PathError::Long));
        assert_eq!(EntryPath::link_target(b"/a/b"), Ok(("a".into(), OsStr::new("b"))));
        assert_eq!(EntryPath::link_target(b"../b"), Err(PathError::Escape));
    }

    proptest! {
        #[test]
        fn parsed_path_never_escapes_the_root(path in "[ab./wh]{0,30}") {
            let entry_path = EntryPath::parse(path.as_bytes());
            let (parent, name) = match entry_path {
                Ok(EntryPath::Entry { parent, name } | EntryPath::Whiteout { parent, name }) => (parent, name),
                Ok(EntryPath::Opaque { parent }) => (parent, OsStr::new("x")),
                Ok(EntryPath::Root | EntryPath::Ignored) | Err(_) => return Ok(()),
            };
            let full_path = parent.join(name);
            prop_assert!(full_path.is_relative());
            let normal = |part| matches!(part, std::path::Component::Normal(_));
            prop_assert!(full_path.components().all(normal), "{}", full_path.display());
            prop_assert!(!name.as_bytes().contains(&b'/'));
        }
    }
}
