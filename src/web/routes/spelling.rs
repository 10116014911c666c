//! Recognizes the tags, labels and keys that were meant to restrict access, however they are spelled.
//!
//! Pure: no I/O, clock or randomness.

/// The options that restrict all routes of a service, without separators.
const OPTIONS: [&str; 3] = ["private", "login", "clientcert"];
/// Parts of the names that Traefik and other proxies have for restrictions.
const WORDS: [&str; 6] = ["auth", "allow", "whitelist", "middleware", "password", "tls.options"];
/// Longer names are not compared, which bounds the work.
const MAX_NAME_BYTES: usize = 32;

fn is_near(name: &str, known: &str, edits: usize) -> bool {
    name.len() <= MAX_NAME_BYTES && strsim::osa_distance(name, known) <= edits
}

/// Returns whether `key` names a restriction of stead or Traefik, possibly with a typing error. The
/// caller has already handled the keys that it knows.
pub fn resembles_restriction(key: &str) -> bool {
    let key = key.trim().to_ascii_lowercase();
    let (prefix, rest) = key.split_once('.').unwrap_or((key.as_str(), ""));
    let has_word = WORDS.iter().any(|word| rest.contains(word));
    // A longer prefix, as in `traefik2`, selects another instance of Traefik.
    if prefix == "traefik" || !prefix.starts_with("traefik") && is_near(prefix, "traefik", 1) {
        return has_word;
    }
    let letters: String = key.chars().filter(char::is_ascii_alphabetic).collect();
    let resembles = |option: &&str| {
        ["ingress", "stead", "xstead", "steadingress", "xsteadingress"]
            .iter()
            .any(|it| is_near(&letters, &[it, *option].concat(), 1))
            || prefix == "ingress" && (letters.contains(option) || is_near(rest, option, 2))
    };
    // A slash marks an annotation of Kubernetes.
    !key.contains('/') && (prefix == "ingress" && has_word || OPTIONS.iter().any(resembles))
}
