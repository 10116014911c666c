//! ◆ How an artifact is packed, by the end of its name.

/// What is within.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// A tar archive, compressed or not.
    Tar,
    /// A zip archive.
    Zip,
    /// One compressed file.
    File,
}

/// Ends of names. How something is compressed is told by its first bytes, not here.
const ENDS: [(&str, Format); 15] = [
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
    /// How a file of that name is packed; none when it is not.
    pub(super) fn of(name: &str) -> Option<Self> {
        let name = name.to_ascii_lowercase();
        // The first that fits: those of archives stand before those of files.
        ENDS.iter().find(|(end, _)| name.ends_with(end)).map(|(_, format)| *format)
    }
}

/// What a compressed file is called when it is unpacked.
pub(super) fn unpacked_name(name: &str) -> &str {
    match name.rsplit_once('.') {
        Some((start, _)) if !start.is_empty() && Format::of(name) == Some(Format::File) => start,
        Some(_) | None => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_tells_how_a_file_is_packed() {
        for (name, format, unpacked) in [
            ("a.tar.gz", Some(Format::Tar), "a.tar.gz"),
            ("A.TGZ", Some(Format::Tar), "A.TGZ"),
            ("a.1.zip", Some(Format::Zip), "a.1.zip"),
            ("a.gz", Some(Format::File), "a"),
            ("a.jar", None, "a.jar"),
            ("tar", None, "tar"),
        ] {
            assert_eq!((Format::of(name), unpacked_name(name)), (format, unpacked), "{name}");
        }
    }
}
