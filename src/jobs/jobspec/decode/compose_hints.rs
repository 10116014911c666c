//! Error hints that map Docker Compose keys to their job file equivalents.
//! Pure: no I/O, clock or randomness.

/// Hints by Compose key. Users copy these snippets, so each must be valid HCL: at most one argument
/// in a single-line block.
const HINTS: &[(&str, &str)] = &[
    (
        "depends_on",
        "wait for a service with `nomadService` in a template, or run a task first with \
         `lifecycle { hook = \"prestart\" }`",
    ),
    ("env_file", "use a `template` with `data = file(\"app.env\")` and `env = true`"),
    ("environment", "use `env { NAME = \"value\" }`"),
    ("expose", "use `port \"http\" { to = 80 }` in the `network` of the group"),
    ("healthcheck", "use a `check` in the `service`"),
    ("image", "use `config { image = \"…\" }` in the task"),
    ("mem_limit", "use `resources { memory = 256 }`"),
    (
        "ports",
        "use `port \"http\" { static = 8080 }` in the `network` of the group, with `to` for a \
         different container port, and `config { ports = [\"http\"] }` in the task",
    ),
    ("replicas", "use `count = 2` in the group"),
    (
        "volumes",
        "use `volume` in the group and `volume_mount` in the task, or `config { volumes = [\"/path:/path\"] }`",
    ),
];

/// Returns the hint to append to an error about `word`, or an empty string if it is not a Compose
/// key.
pub(crate) fn hint_for(word: &str) -> String {
    let found = HINTS.iter().find(|(known, _)| *known == word);
    found.map_or_else(String::new, |(_, hint)| format!(" This is a Docker Compose key: {hint}."))
}
