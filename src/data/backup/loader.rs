//! Derives the command that loads a dump from the command that wrote it.
//!
//! Only plain calls of the dump programs in [`UNKNOWN`] are known. An unknown option could select
//! another format or another server.
//!
//! Pure: no I/O, clock or randomness.

/// The error for any other command.
pub(crate) const UNKNOWN: &str = "stead loads only the output of a plain `pg_dumpall`, `pg_dump`, \
    `mariadb-dump` or `mysqldump` that runs in the database's container; hint: restore the dump with \
    -volume, and load that file yourself";

/// The options that only select the contents of a dump.
const CONTENT_OPTIONS: [&str; 9] = [
    "--single-transaction",
    "--quick",
    "--routines",
    "--events",
    "--triggers",
    "--all-databases",
    "-A",
    "--no-owner",
    "--no-acl",
];
const PSQL: &str = "psql -X -q -v ON_ERROR_STOP=1";
/// Exits if the environment points the client to a server whose data is not in the trash.
const LOCAL_ONLY: &str = "case ${PGHOSTADDR:-${PGHOST:-${PGSERVICE:-${MYSQL_HOST:-/}}}} in \
    /*|localhost|127.0.0.1) ;; *) exit 9;; esac;";

/// The program that wrote a dump.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    PgDumpall,
    PgDump,
    Mysql,
}

/// The way to load a dump into a new database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Loader {
    pub format: Format,
    /// A shell command that reads the dump, and fails at the first error.
    pub command: String,
}

impl Loader {
    pub(crate) fn of(dump_command: &str) -> Option<Self> {
        let text = dump_command.trim();
        if text.contains(['|', ';', '&', '<', '>', '`', '(', '\n']) {
            return None;
        }
        let mut words = text.split_whitespace().peekable();
        let is_password =
            |word: &&str| word.starts_with("PGPASSWORD=") || word.starts_with("MYSQL_PWD=");
        let password = words.next_if(is_password).unwrap_or_default();
        let (format, client) = match words.next()? {
            "pg_dumpall" => (Format::PgDumpall, PSQL),
            "pg_dump" => (Format::PgDump, PSQL),
            "mariadb-dump" => (Format::Mysql, "mariadb"),
            "mysqldump" => (Format::Mysql, "mysql"),
            _ => return None,
        };
        let arguments: Vec<&str> = words.filter(|word| !CONTENT_OPTIONS.contains(word)).collect();
        let is_known = |word: &&str| {
            let is_login =
                ["-U", "--user", "-u", "-p", "--password="].iter().any(|it| word.starts_with(it));
            // The name of a database can be a connection string.
            is_login || *word == "-d" || !(word.starts_with('-') || word.contains(['=', '/']))
        };
        let database = if format == Format::PgDumpall { " -d postgres" } else { "" };
        let command = format!("{LOCAL_ONLY} {password} {client} {}{database}", arguments.join(" "));
        arguments.iter().all(is_known).then_some(Self { format, command })
    }

    /// Returns the name of an entry that a data directory of this database has.
    pub(crate) fn marker(&self) -> &'static str {
        if self.format == Format::Mysql { "mysql" } else { "PG_VERSION" }
    }

    /// Adapts the start of a dump to a server whose image has created a role and a database.
    pub(crate) fn adapt(&self, head: &[u8]) -> Vec<u8> {
        if self.format != Format::PgDumpall {
            return head.to_vec();
        }
        let mut adapted = b"SELECT format('DROP DATABASE %I', datname) FROM pg_database \
            WHERE NOT datistemplate AND datname <> 'postgres' \\gexec\n"
            .to_vec();
        let mut has_connected = false;
        for line in head.split_inclusive(|byte| *byte == b'\n') {
            has_connected |= line.starts_with(b"\\connect");
            if !has_connected && line.starts_with(b"CREATE ROLE ") && line.ends_with(b";\n") {
                let end = b"EXCEPTION WHEN duplicate_object THEN NULL; END $stead$;\n";
                adapted.extend([b"DO $stead$ BEGIN ", line, end].concat());
            } else {
                adapted.extend(line);
            }
        }
        adapted
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn only_plain_dumps_of_the_local_server_have_a_loader() {
        for (dump, end) in [
            ("pg_dumpall -U immich", "ON_ERROR_STOP=1 -U immich -d postgres"),
            ("pg_dump -U a -d wiki --no-owner", "ON_ERROR_STOP=1 -U a -d wiki"),
            (
                "MYSQL_PWD=\"$P\" mariadb-dump -uroot --single-transaction wp",
                "; MYSQL_PWD=\"$P\" mariadb -uroot wp",
            ),
        ] {
            assert!(Loader::of(dump).unwrap().command.ends_with(end), "{dump}");
        }
        for dump in [
            "",
            "echo rows",
            "pg_dumpall -h db",
            "PGHOST=db pg_dumpall",
            "pg_dump -Fc a",
            "pg_dumpall | gzip",
            "pg_dump postgres://db/a",
            "pg_dumpall -d host=db",
        ] {
            assert_eq!(Loader::of(dump), None, "{dump}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(7), ..Default::default() })]

        #[test]
        fn the_rows_of_a_dump_are_never_changed(rows in "(CREATE ROLE a;\n|.|\n){0,20}") {
            let data = format!("\\connect a\n{rows}");
            let head = format!("CREATE ROLE a;\n{data}");
            let adapted = Loader::of("pg_dumpall").unwrap().adapt(head.as_bytes());
            let end = format!("$stead$;\n{data}");
            prop_assert!(adapted.ends_with(end.as_bytes()));
        }
    }
}
