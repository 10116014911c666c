//! ◆ Words of Docker Compose that people bring along, and what says the same in a job.

/// Nothing here has two arguments in a block on one line: that is refused, and people copy what they read.
const WORDS: &[(&str, &str)] = &[
    (
        "depends_on",
        "a service that is waited for is read with `nomadService` in a template; what must have ended before is a task with \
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
        "use `port \"http\" { static = 8080 }` in the `network` of the group, with `to` for another port inside, and \
         `config { ports = [\"http\"] }` in the task",
    ),
    ("replicas", "use `count = 2` in the group"),
    (
        "volumes",
        "use `volume` in the group and `volume_mount` in the task, or `config { volumes = [\"/path:/path\"] }`",
    ),
];

/// What to write instead of `word`, as the end of a sentence; nothing when it is none of them.
pub(crate) fn instead(word: &str) -> String {
    let found = WORDS.iter().find(|(known, _)| *known == word);
    found.map_or_else(String::new, |(_, what)| format!(" It is a word of Docker Compose: {what}."))
}
