//! Reads the owner's call of a dump program. Its words keep their quotes, so that the loader's shell
//! expands them in the same way.
//!
//! Pure: no I/O, clock or randomness.

use super::Format;

const LOGIN_VARIABLES: &str = "PGPASSWORD PGUSER PGDATABASE PGPORT MYSQL_PWD";
/// The options that change neither the format nor the rows of a dump.
const POSTGRES_FLAGS: &str = "-c --clean --if-exists -O --no-owner -x --no-acl --no-privileges -w \
    --no-password -v --verbose -b --blobs --large-objects --inserts --column-inserts --no-comments \
    --quote-all-identifiers --no-tablespaces --no-sync --serializable-deferrable";
const MYSQL_FLAGS: &str = "--single-transaction -q --quick -R --routines -E --events --triggers --opt \
    --hex-blob --no-tablespaces -l --lock-tables --skip-lock-tables -x --lock-all-tables -c \
    --complete-insert -e --extended-insert --skip-extended-insert --add-drop-table --add-drop-database \
    --default-character-set --skip-dump-date --skip-comments --flush-privileges --set-gtid-purged -v";

fn lists(list: &str, word: &str) -> bool {
    list.split(' ').any(|it| it == word)
}

/// The parts of a dump command that its loader needs.
pub(super) struct Call {
    pub format: Format,
    /// Shell commands that run first.
    pub setup: String,
    /// The assignments and the change of user before the program.
    pub prefix: String,
    /// The client of [`Format::Mysql`].
    pub client: &'static str,
    pub login: String,
    pub database: String,
}

impl Call {
    pub(super) fn new(format: Format, setup: String) -> Self {
        let (prefix, login, database) = Default::default();
        Self { format, setup, prefix, client: "mysql", login, database }
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let mut all = words(text.trim())?;
        if let ["sh" | "bash" | "/bin/sh" | "/bin/bash", "-c", script] = all[..] {
            all = words(
                script.strip_prefix('\'')?.strip_suffix('\'').filter(|it| !it.contains('\''))?,
            )?;
        }
        if let Some(at) = all.iter().position(|it| *it == "|") {
            let ["|", "gzip" | "pigz" | "zstd", flags @ ..] = &all[at..] else { return None };
            flags.iter().all(|it| it.starts_with('-')).then_some(())?;
            all.truncate(at);
        }
        let (mut rest, mut call) = (all.into_iter(), Self::new(Format::Mysql, String::new()));
        let program = loop {
            match rest.next()? {
                "exec" | "env" => {}
                word @ ("gosu" | "su-exec") => call.prefix.extend([word, " ", rest.next()?, " "]),
                word if word.split_once('=').is_some_and(|it| lists(LOGIN_VARIABLES, it.0)) => {
                    call.prefix.extend([word, " "]);
                }
                word => {
                    break word
                        .trim_start_matches("/usr/bin/")
                        .trim_start_matches("/usr/local/bin/");
                }
            }
        };
        match program {
            "pg_dumpall" => call.format = Format::PgDumpall,
            "pg_dump" => call.format = Format::PgDump,
            "mariadb-dump" => call.client = "mariadb",
            "mysqldump" => {}
            _ => return None,
        }
        call.read_arguments(rest)
    }

    fn read_arguments<'a>(mut self, mut rest: impl Iterator<Item = &'a str>) -> Option<Self> {
        let (is_mysql, mut names, mut has_several) =
            (self.format == Format::Mysql, Vec::new(), false);
        while let Some(word) = rest.next() {
            let (option, attached) = match word.strip_prefix('-') {
                None => ("", word),
                Some(long) if long.starts_with('-') => word.split_once('=').unwrap_or((word, "")),
                Some(_) => word.split_at_checked(2)?,
            };
            let mut value = || if attached.is_empty() { rest.next() } else { Some(attached) };
            let is_flag = attached.is_empty() || option.len() > 2;
            match (option, is_mysql) {
                _ if is_flag
                    && lists(if is_mysql { MYSQL_FLAGS } else { POSTGRES_FLAGS }, option) => {}
                ("", _) | ("-d" | "--dbname", false) => names.push(value()?),
                ("-A" | "--all-databases", true) if is_flag => {
                    "scope=-A;".clone_into(&mut self.setup);
                }
                ("-B" | "--databases", true) if is_flag => has_several = true,
                ("-E" | "--encoding" | "-Z" | "--compress" | "-l" | "--database", false) => {
                    _ = value()?;
                }
                ("-F" | "--format", false) => match value()? {
                    "c" | "custom" => self.format = Format::PgArchive,
                    "p" | "plain" => {}
                    _ => return None,
                },
                (
                    "-U" | "-u" | "--user" | "--username" | "-p" | "-P" | "--port" | "--password"
                    | "-h" | "--host",
                    _,
                ) => {
                    let value = value()?;
                    let is_local = lists("localhost 127.0.0.1", value) || value.starts_with('/');
                    (is_local || !lists("-h --host", option)).then_some(())?;
                    self.login.extend([" ", word]);
                    if attached.is_empty() {
                        self.login.extend([" ", value]);
                    }
                }
                _ => return None,
            }
        }
        match names[..] {
            _ if has_several => {}
            [] => {}
            // The name of a database can be a connection string.
            [name]
                if !name.contains(['=', '/']) && !name.contains("URL") && !name.contains("URI") =>
            {
                name.clone_into(&mut self.database);
            }
            _ => return None,
        }
        Some(self)
    }
}

/// Splits a command at unquoted spaces and pipes. Returns `None` if it has another operator.
fn words(text: &str) -> Option<Vec<&str>> {
    let (mut found, mut open, mut start, mut last) = (Vec::new(), Vec::new(), 0, ' ');
    for (at, c) in text.char_indices() {
        match (open.last(), c) {
            (Some(end), _) if *end == c => _ = open.pop(),
            (Some('\''), _) => {}
            (_, '(') if last == '$' => open.push(')'),
            (None | Some(')'), '"' | '\'') => open.push(c),
            (_, '\\' | '`') | (None, ';' | '&' | '<' | '>' | '(' | '\n') => return None,
            (None, ' ' | '\t' | '|') => {
                found.extend([&text[start..at], text[at..=at].trim()]);
                start = at + 1;
            }
            _ => {}
        }
        last = c;
    }
    found.push(&text[start..]);
    found.retain(|it| !it.is_empty());
    open.is_empty().then_some(found)
}
