//! Derives the command that loads a dump from the command that wrote it.
//!
//! Only calls of the dump programs in [`UNKNOWN`] with known options have one. Another option could
//! select a part of the data, or another server.
//!
//! Pure: no I/O, clock or randomness.

mod call;

use stead_sys::escape::ShellWord;

use self::call::Call;

/// The error for any other command.
pub(crate) const UNKNOWN: &str = "stead loads only the output of a usual `pg_dumpall`, `pg_dump`, \
    `mariadb-dump` or `mysqldump` that runs in the database's container; hint: restore the dump with \
    -volume, and load that file yourself";
/// The note on a saved dump of such a command.
pub(crate) const NOT_LOADABLE: &str = "stead cannot load it, so a restore gives you its file";

/// Fails while the entrypoint of an official image runs its temporary server.
pub(crate) const IS_INITIALIZED: &str = "! cat /proc/[0-9]*/cmdline 2>/dev/null | tr '\\0' ' ' | \
    grep -qE 'listen_addresse[s]= -p|-skip-networkin[g] --default-time'";

const PSQL: &str = "psql -X -q -v ON_ERROR_STOP=1";

/// Exits if the environment points the client to a server whose data is not in the trash.
const LOCAL_ONLY: &str = "case ${PGHOSTADDR:-${PGHOST:-${PGSERVICE:-${MYSQL_HOST:-/}}}} in \
    /*|localhost|127.0.0.1) ;; *) exit 9;; esac;";

/// Prints the first of the named variables that is set, or the file that its `_FILE` form names.
const READ_SETTING: &str = r#"setting() { for name; do eval "value=\$$name file=\$$name"_FILE
if [ -n "$value" ]; then printf %s "$value"; return; elif [ -n "$file" ]; then cat "$file"; return; fi; done; };"#;
const POSTGRES_LOGIN: &str = r#"case $PGHOST in /*) ;; *) unset PGHOST;; esac; user=$(setting POSTGRES_USER PGUSER)
export PGUSER="${user:-postgres}" PGPASSWORD="$(setting POSTGRES_PASSWORD PGPASSWORD)";"#;
/// With a random root password, only the app's own user and database are available.
const MARIADB_LOGIN: &str = r#"unset MYSQL_HOST; user=root scope=-A
export MYSQL_PWD="$(setting MARIADB_ROOT_PASSWORD MYSQL_ROOT_PASSWORD)"
client=$(command -v mariadb || echo mysql)
opens() { $client -uroot -e '' 2>/dev/null </dev/null; }
    if opens; then :; elif (MYSQL_PWD=; opens); then MYSQL_PWD=
    elif [ -z "$MYSQL_PWD" ] || [ -n "$MARIADB_RANDOM_ROOT_PASSWORD$MYSQL_RANDOM_ROOT_PASSWORD" ]; then
    user=$(setting MARIADB_USER MYSQL_USER) scope="--no-tablespaces -B $(setting MARIADB_DATABASE MYSQL_DATABASE)"
MYSQL_PWD=$(setting MARIADB_PASSWORD MYSQL_PASSWORD); fi;"#;

/// Creates the database again if an init script has filled it.
const EMPTY_DATABASE: &str = r#"SELECT current_setting('is_superuser') = 'on'
AND EXISTS (SELECT FROM pg_depend WHERE objid >= 16384) AS is_filled, datname AS name,
format('CREATE DATABASE %I OWNER %I TEMPLATE template0 ENCODING %L LC_COLLATE %L LC_CTYPE %L', datname,
pg_get_userbyid(datdba), pg_encoding_to_char(encoding), datcollate, datctype) AS statement
FROM pg_database WHERE datname = current_database() \gset
\if :is_filled
\connect template1
DROP DATABASE :"name";
:statement;
\endif"#;
/// Creates a database that the app or the owner had created.
const CREATE_DATABASE: &str = "SELECT format('CREATE DATABASE %I', :'name') \
    WHERE NOT EXISTS (SELECT FROM pg_database WHERE datname = :'name') \\gexec";
/// Drops the databases that an image has created.
const EMPTY_CLUSTER: &str = "SELECT format('ALTER DATABASE %I IS_TEMPLATE false', datname), \
    format('DROP DATABASE %I', datname) FROM pg_database \
    WHERE datname NOT IN ('postgres', 'template0', 'template1') \\gexec\n";
/// Passes on a dump. The official image `mariadb` gives each new volume a password for its health
/// check, which a dump of all databases would replace.
const KEEP_HEALTH_CHECK: &str = r#"if [ "$scope" = -A ]; then
echo "/*M!100400 CREATE TEMPORARY TABLE mysql.kept SELECT * FROM mysql.global_priv WHERE User = 'healthcheck' */;"
cat; echo "/*M!100400 REPLACE mysql.global_priv SELECT * FROM mysql.kept */;"; else cat; fi |"#;

/// Returns the dump command for the name of a kind of database.
pub(crate) fn of_kind(name: &str) -> Option<String> {
    match name.trim().to_ascii_lowercase().as_str() {
        "postgres" | "postgresql" => Some(format!("{READ_SETTING} {POSTGRES_LOGIN} pg_dumpall")),
        "mariadb" | "mysql" => Some(format!(
            "{READ_SETTING} {MARIADB_LOGIN} $(command -v mariadb-dump || echo mysqldump) \
             -u\"$user\" --single-transaction --routines --events $scope"
        )),
        _ => None,
    }
}

/// The program that wrote a dump.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Format {
    PgDumpall,
    PgDump,
    /// The custom format of `pg_dump`.
    PgArchive,
    Mysql,
}

/// The way to load a dump into a new database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Loader {
    pub format: Format,
    /// A shell command that fails if the client would connect to another server.
    pub guard: String,
    /// A shell command that succeeds once the server accepts the login.
    pub probe: String,
    /// A shell command that reads the dump, and fails at the first error.
    pub command: String,
}

impl Loader {
    pub(crate) fn of(dump_command: &str) -> Option<Self> {
        let is_kind = |name| of_kind(name) == of_kind(dump_command);
        let call = if is_kind("postgres") {
            Call::new(Format::PgDumpall, format!("{READ_SETTING} {POSTGRES_LOGIN}"))
        } else if is_kind("mariadb") {
            let call = Call::new(Format::Mysql, format!("{READ_SETTING} {MARIADB_LOGIN}"));
            Call { client: "$client -u\"$user\"", ..call }
        } else {
            Call::parse(dump_command)?
        };
        let Call { format, setup, prefix, client, login, database } = call;
        let server = match format {
            Format::Mysql => format!("{prefix}{client}{login}"),
            _ => format!("{prefix}{PSQL}{login} -d postgres"),
        };
        let created = match format {
            _ if database.is_empty() => String::new(),
            Format::Mysql => {
                format!("printf 'CREATE DATABASE IF NOT EXISTS `%s`' {database} | {server} &&")
            }
            _ => format!(
                "printf '%s\\n' {} | {server} -v name={database} &&",
                quoted(CREATE_DATABASE)
            ),
        };
        let client = match format {
            Format::PgDumpall => server.clone(),
            Format::PgDump | Format::PgArchive => format!("{prefix}{PSQL}{login} {database}"),
            Format::Mysql => format!("{prefix}{client}{login} {database}"),
        };
        let emptied = format!("printf '%s\\n' {} | {client} &&", quoted(EMPTY_DATABASE));
        let load = match format {
            Format::PgDumpall | Format::PgDump => format!("{emptied} {client}"),
            Format::PgArchive => {
                format!("{emptied} {prefix}pg_restore --exit-on-error{login} -d \"\"{database}")
            }
            Format::Mysql => format!("{KEEP_HEALTH_CHECK} {client}"),
        };
        let [probe, command, guard] = [server, format!("{created} {load}"), String::new()]
            .map(|it| format!("{setup} {LOCAL_ONLY} {it}"));
        Some(Self { format, guard, probe, command })
    }

    /// Whether a dump that starts with `head` has this format.
    pub(crate) fn fits(&self, head: &[u8]) -> bool {
        let head = String::from_utf8_lossy(&head[..head.len().min(1024)]);
        match self.format {
            Format::PgDumpall => head.contains("-- PostgreSQL database cluster dump"),
            Format::PgDump => head.contains("-- PostgreSQL database dump"),
            Format::PgArchive => head.starts_with("PGDMP"),
            Format::Mysql => head.contains("/*!"),
        }
    }

    /// Returns the name of an entry that a data directory of this database has.
    pub(crate) fn marker(&self) -> &'static str {
        if self.format == Format::Mysql { "mysql" } else { "PG_VERSION" }
    }

    /// Adapts the start of a dump to a server whose image has created a role and a database.
    pub(crate) fn adapt(&self, head: &[u8]) -> Vec<u8> {
        let mut adapted = match self.format {
            Format::PgDumpall => EMPTY_CLUSTER.as_bytes().to_vec(),
            Format::PgDump => Vec::new(),
            Format::PgArchive | Format::Mysql => return head.to_vec(),
        };
        let (mut has_connected, mut has_created) = (self.format != Format::PgDumpall, false);
        for line in head.split_inclusive(|byte| *byte == b'\n') {
            has_connected |= line.starts_with(b"\\connect");
            has_created |= line.starts_with(b"CREATE ") || line.starts_with(b"-- Name: ");
            // `--clean` first drops objects that a new server lacks, and the role that loads the dump.
            if !has_created
                && (line.starts_with(b"DROP ") || line.starts_with(b"ALTER TABLE "))
                && line.ends_with(b";\n")
            {
                continue;
            }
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

/// Returns a shell word for each line.
fn quoted(text: &str) -> String {
    text.lines().map(|it| ShellWord(it).to_string()).collect::<Vec<_>>().join(" ")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn only_whole_dumps_of_the_local_server_have_a_loader() {
        for (dump, end) in [
            ("pg_dumpall -U immich", "ON_ERROR_STOP=1 -U immich -d postgres"),
            ("pg_dump -U a -d wiki --no-owner", "ON_ERROR_STOP=1 -U a wiki"),
            ("pg_dumpall -c --if-exists --username=a | gzip -9", "=1 --username=a -d postgres"),
            ("sh -c 'exec pg_dump -h localhost -Fc \"$DB\"'", "error -h localhost -d \"\"\"$DB\""),
            ("mysqldump -p\"$(cat /run/a b)\" --databases a b", "| mysql -p\"$(cat /run/a b)\" "),
            (
                "MYSQL_PWD=\"$P\" mariadb-dump -uroot --single-transaction wp",
                "| MYSQL_PWD=\"$P\" mariadb -uroot wp",
            ),
        ] {
            assert!(Loader::of(dump).unwrap().command.ends_with(end), "{dump}");
        }
        for dump in [
            "",
            "echo rows",
            "pg_dumpall -h db",
            "PGHOST=db pg_dumpall",
            "pg_dump -t one a",
            "pg_dumpall | age -r key",
            "mysqldump shop orders",
            "pg_dumpall; true",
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
