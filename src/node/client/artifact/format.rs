//! Detects the archive format of an artifact from its file extension.
//! Pure: no I/O, clock or randomness.

/// Archive format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// A tar archive, compressed or not.
    Tar,
    /// A zip archive.
    Zip,
    /// A single compressed file.
    File,
}

/// Known extensions. The compression algorithm is detected from the magic bytes, not from this
/// table.
const EXTENSIONS: [(&str, Format); 15] = [
    (".tar", Format::Tar),
    (".tar.gz", Format::Tar),
    (".tgz", Format::Tar),
    (".tar.bz2", Format::Tar),
    (".tbz2", Format::Tar),
    (".tar.xz", Format::Tar),
    (".txz", Format::Tar),
    (".tar.zst", Format::Tar),
    (".tar.zstd", Format::Tar),
    (".tzst", Format::Tar),
    (".zip", Format::Zip),
    (".gz", Format::File),
    (".bz2", Format::File),
    (".xz", Format::File),
    (".zst", Format::File),
];

impl Format {
    /// Returns the format of a file with this name, or `None` for a plain file.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase();
        // The first match wins, so `.tar.gz` is listed before `.gz`.
        EXTENSIONS
            .iter()
            .find(|(extension, _)| name.ends_with(extension))
            .map(|(_, format)| *format)
    }
}

/// Returns the name of a compressed file without its compression extension.
pub(super) fn unpacked_name(name: &str) -> &str {
    match name.rsplit_once('.') {
        Some((stem, _)) if !stem.is_empty() && Format::from_name(name) == Some(Format::File) => {
            stem
        }
        Some(_) | None => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn format_is_detected_from_the_extension() {
        for (name, format, unpacked) in [
            ("a.tar.gz", Some(Format::Tar), "a.tar.gz"),
            ("A.TGZ", Some(Format::Tar), "A.TGZ"),
            ("a.1.zip", Some(Format::Zip), "a.1.zip"),
            ("a.gz", Some(Format::File), "a"),
            ("a.jar", None, "a.jar"),
            ("tar", None, "tar"),
        ] {
            assert_eq!(
                (Format::from_name(name), unpacked_name(name)),
                (format, unpacked),
                "{name}"
            );
        }
    }
}
