//! Translates the names and values in a job diff to those of a job file.
//!
//! Pure: no I/O, clock or randomness.

use stead_model::{Nanos, duration};

/// API names whose name in a job file is not their snake case.
const RENAMED: [(&str, &str); 24] = [
    ("CPU", "cpu"),
    ("DestPath", "destination"),
    ("DiskMB", "disk"),
    ("Dynamic Port", "port"),
    ("EmbeddedTmpl", "data"),
    ("Envvars", "env"),
    ("GetterHeaders", "headers"),
    ("GetterMode", "mode"),
    ("GetterOptions", "options"),
    ("GetterSource", "source"),
    ("LTarget", "attribute"),
    ("LogConfig", "logs"),
    ("MaxFileSizeMB", "max_file_size"),
    ("MemoryMB", "memory"),
    ("MemoryMaxMB", "memory_max"),
    ("Operand", "operator"),
    ("ParameterizedJob", "parameterized"),
    ("PortLabel", "port"),
    ("RTarget", "value"),
    ("RelativeDest", "destination"),
    ("ReschedulePolicy", "reschedule"),
    ("RestartPolicy", "restart"),
    ("SizeMB", "size"),
    ("Static Port", "port"),
];

/// Endings of the names of fields that hold nanoseconds.
const DURATIONS: [&str; 11] = [
    "After", "Deadline", "Delay", "Grace", "Interval", "Splay", "Stagger", "TTL", "Time",
    "Timeout", "Duration",
];

/// Returns the name in a job file, such as `env.PORT` for `Env[PORT]`.
pub(super) fn attribute(name: &str) -> String {
    let (base, key) = name.split_once('[').unwrap_or((name, ""));
    let renamed = RENAMED.iter().find(|(api, _)| *api == base);
    let base = renamed.map_or_else(|| snake_case(base), |(_, file)| (*file).to_owned());
    match key.strip_suffix(']') {
        Some(key) => format!("{base}.{key}"),
        None => base,
    }
}

fn snake_case(name: &str) -> String {
    let chars: Vec<char> = name.chars().collect();
    let mut snake = String::new();
    for (position, current) in chars.iter().enumerate() {
        let previous = position.checked_sub(1).map(|position| chars[position]);
        let next_is_lower = chars.get(position + 1).is_some_and(char::is_ascii_lowercase);
        let starts_word = previous.is_some_and(|previous| {
            previous.is_ascii_lowercase() || (previous.is_ascii_uppercase() && next_is_lower)
        });
        if current.is_ascii_uppercase() && starts_word {
            snake.push('_');
        }
        snake.push(if *current == ' ' { '_' } else { current.to_ascii_lowercase() });
    }
    snake
}

/// Returns the value of a field with its unit.
pub(super) fn value(name: &str, value: &str) -> String {
    let Ok(number) = value.parse::<i64>() else { return value.to_owned() };
    match name {
        "CPU" => format!("{number} MHz"),
        _ if name.ends_with("MB") => format!("{number} MiB"),
        _ if DURATIONS.iter().any(|ending| name.ends_with(ending)) => {
            duration::format(Nanos(number))
        }
        _ => value.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_values_are_those_of_a_job_file() {
        let names = ["MinHealthyTime", "TLSSkipVerify", "Env[My_Key]", "MemoryMB", "DNS"];
        let expected = ["min_healthy_time", "tls_skip_verify", "env.My_Key", "memory", "dns"];
        assert_eq!(names.map(attribute), expected);
        assert_eq!(value("KillTimeout", "90000000000"), "1m30s");
        assert_eq!(value("Env[Timeout]", "5"), "5");
        assert_eq!(value("MemoryMB", "256"), "256 MiB");
    }
}
