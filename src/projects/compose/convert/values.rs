//! Moves the values that came from variables out of a task's text, into its stored variable.
//!
//! The node substitutes `${secret.env.KEY}` once and never expands the result, so a value arrives
//! byte for byte. Text that the node would take for a reference is stored in the same way, and
//! so is text of the Compose file that can be a password.

use std::collections::BTreeMap;

use sha2::{Digest as _, Sha256};
pub use stead_model::job_meta::VALUES_DIGEST_META as DIGEST_META;
use stead_model::{Items, credential};

use super::hcl::{Template, Value};
use super::{Context, Options};
use crate::Text;
use crate::project::Part;

/// Label of the task's `secret` block.
pub(super) const SECRET_LABEL: &str = "env";
/// The item that salts the digest of the others. It marks a variable as written by a conversion.
pub const SALT_ITEM: &str = "stead_salt";
/// Limits of a variable.
pub(super) const MAX_VARIABLE_BYTES: usize = 64 << 10;
pub(super) const MAX_PATH_BYTES: usize = 128;
/// Start of the keys of the items with text of the Compose file.
const LITERAL_PREFIX: &str = "literal_";
/// Name of such an item from a command. A node masks a value under this name even if it is short.
const WORD_NAME: &str = "secret";
/// Last words of the names of common settings. A service with only such values needs no variable.
const SETTINGS: &str = "TZ TIMEZONE LANG LANGUAGE LOCALE ALL ENV LEVEL MODE HOST HOSTNAME DOMAIN";
/// Starts of the names that a node interpolates.
const RUNTIME_NAMES: [&str; 7] = ["NOMAD_", "node.", "attr.", "meta.", "env.", "env[", "secret."];

/// The interpolation that a node applies to a string.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Field {
    /// An `env` value, or a check of a group's service. Unknown names stay.
    Env,
    /// A check of a task's service, which also expands the task's environment.
    TaskCheck,
    /// A string in `config`, where references can be escaped.
    Config,
}

/// The items of one task's variable.
#[derive(Debug, Default)]
pub(super) struct Values {
    /// Path of the variable.
    pub(super) path: String,
    items: BTreeMap<String, String>,
    /// Whether a `${secret.…}` refers to an item.
    pub(super) is_referenced: bool,
    /// Whether the passwords in the Compose file are stored too.
    hides_literals: bool,
    /// The previous word of a command, which may be the option of a password.
    previous: String,
}

/// Whether a stored group refers to text of its Compose file in a variable.
pub(crate) fn has_hidden_literals(group: &serde_json::Value) -> bool {
    group.to_string().contains(&format!("${{secret.{SECRET_LABEL}.{LITERAL_PREFIX}"))
}

/// Escapes `text` for the node's interpolation of `config`.
fn escape_config(text: &str) -> String {
    text.replace("${", "$${").replace("%%{", "%%%{")
}

/// Returns a string of `config` that the driver receives as `text`.
pub(super) fn config_text(text: &str) -> Value {
    escape_config(text).into()
}

/// Returns a short hash of `parts`.
pub(super) fn digest<'a>(parts: impl IntoIterator<Item = &'a str>) -> String {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update(format!("{}:", part.len()));
        hash.update(part);
    }
    format!("{:.32x}", hash.finalize())
}

/// Returns the digest of a task's variable, which includes its salt.
pub fn values_digest(items: &Items) -> String {
    digest(items.0.iter().flat_map(|(key, value)| [key.as_str(), value]))
}

impl Values {
    pub(super) fn new(path: String, hides_literals: bool) -> Self {
        let hides_literals = hides_literals && path.len() <= MAX_PATH_BYTES;
        Self { path, hides_literals, ..Self::default() }
    }

    /// Whether to store a script or a file, because it has a password.
    pub(super) fn hides_text(&self, text: &str) -> bool {
        self.hides_literals
            && (credential::is_generated(text) || !credential::passwords(text).is_empty())
    }

    /// The same for the next word of a command. Other words stay readable in listings.
    pub(super) fn hides_word(&mut self, text: &Text) -> bool {
        let word = text.redacted();
        let previous = std::mem::replace(&mut self.previous, word.clone());
        let count = |text: &str| credential::passwords(text).len();
        self.hides_text(&word)
            || (self.hides_literals && count(&format!("{previous} {word}")) > count(&previous))
    }

    /// The same for an environment variable, which is stored unless it is evidently no secret.
    pub(super) fn hides_variable(&self, name: &str, text: &Text) -> bool {
        let last_word = name.rsplit('_').next().unwrap_or(name);
        if text.has_variables()
            || (SETTINGS.split(' ').any(|it| it == last_word) && !credential::is_name(name))
        {
            return self.hides_text(&text.redacted());
        }
        // The scheduler reads the selection of GPUs.
        self.hides_literals
            && name != "NVIDIA_VISIBLE_DEVICES"
            && credential::may_be_secret(name, text.as_str())
    }

    /// Appends references to `literal`. The name of a service in it stays in the job, where the
    /// checks at submission read it.
    fn hide(&mut self, mut template: Template, key: &str, literal: &str) -> Template {
        let is_host = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
        let Some((left, right)) = literal.split_once(".service.") else {
            return self.refer(template, key, literal);
        };
        let (before, after) = (left.trim_end_matches(is_host), right.trim_start_matches(is_host));
        if !before.is_empty() {
            template = self.refer(template, key, before);
        }
        template = template.text(&literal[before.len()..literal.len() - after.len()]);
        if after.is_empty() { template } else { self.refer(template, key, after) }
    }

    /// Returns the value of an environment variable.
    pub(super) fn variable(&mut self, name: &str, text: &Text) -> Value {
        let hidden_as = self.hides_variable(name, text).then_some(name);
        self.convert(name, text, Field::Env, hidden_as)
    }

    /// Returns a script in `meta`, whose variables are already interpolated.
    pub(super) fn script(&mut self, text: &str) -> Value {
        if self.hides_literals && !text.trim().is_empty() {
            return self
                .refer(Template::default(), &format!("{LITERAL_PREFIX}script"), text)
                .into();
        }
        text.into()
    }

    /// Stores `value` under a key like `name`, and returns the key.
    pub(super) fn store(&mut self, name: &str, value: &str) -> String {
        let mut base = name.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        if !base.starts_with(|c: char| c.is_ascii_alphabetic()) || base == SALT_ITEM {
            base.insert_str(0, "v_");
        }
        let (mut key, mut number) = (base.clone(), 1);
        while self.items.get(&key).is_some_and(|stored| stored != value) {
            number += 1;
            key = format!("{base}_{number}");
        }
        self.items.insert(key.clone(), value.to_owned());
        key
    }

    fn refer(&mut self, template: Template, name: &str, value: &str) -> Template {
        self.is_referenced = true;
        template.reference(&format!("secret.{SECRET_LABEL}.{}", self.store(name, value)))
    }

    /// Returns a string that the task receives as `text`. `name` is the key if it is stored whole.
    pub(super) fn text(&mut self, name: &str, text: &Text, field: Field) -> Value {
        let hidden_as = self.hides_word(text).then_some(WORD_NAME);
        self.convert(name, text, field, hidden_as)
    }

    fn convert(&mut self, name: &str, text: &Text, field: Field, hidden_as: Option<&str>) -> Value {
        let key = format!("{LITERAL_PREFIX}{}", hidden_as.unwrap_or_default());
        let parts = text.parts();
        let is_ambiguous = |(at, part): (usize, &Part<'_>)| match part {
            Part::Variable(..) => false,
            Part::Literal(literal) => {
                // Like Nomad's, the job parser doubles a closing brace that follows a reference.
                (at > 0 && literal.trim_start().starts_with('}'))
                    || (literal.ends_with('$') && at + 1 < parts.len())
                    || has_reference(literal, field)
            }
        };
        if parts.iter().enumerate().any(is_ambiguous) {
            return self.refer(Template::default(), name, text.as_str()).into();
        }
        let append = |template: Template, part| match part {
            Part::Literal(literal) if hidden_as.is_some() => self.hide(template, &key, literal),
            Part::Literal(literal) if field == Field::Config => {
                template.text(&escape_config(literal))
            }
            Part::Literal(literal) => template.text(literal),
            Part::Variable(variable, value) => self.refer(template, &variable.name, value),
        };
        parts.into_iter().fold(Template::default(), append).into()
    }

    /// Returns the items to store, and their salted digest if `options` has a salt.
    pub(super) fn finish(&self, options: &Options) -> (Items, Option<String>) {
        let mut items = self.items.clone();
        if items.is_empty() || options.salt.is_empty() {
            return (Items(items), None);
        }
        let stored = options.stored.get(&self.path).and_then(|stored| stored.0.get(SALT_ITEM));
        let salt = stored.cloned().unwrap_or_else(|| digest([&*options.salt, &*self.path]));
        items.insert(SALT_ITEM.to_owned(), salt);
        let items = Items(items);
        let revision = values_digest(&items);
        (items, Some(revision))
    }
}

/// Reports `text` if the node would substitute a part of it in a field that has no escapes.
pub(super) fn require_plain(cx: &mut Context<'_>, key: &str, text: &Text) {
    if has_reference(text.as_str(), Field::Env) {
        let message = format!("`{key}` contains a `${{…}}` that the node would substitute");
        cx.error(&text.location, message, "remove it, or write a job file");
    }
}

/// Whether the node would substitute a part of `literal`, even after escaping.
fn has_reference(literal: &str, field: Field) -> bool {
    literal.split("${").skip(1).map(str::trim_start).any(|name| match field {
        Field::Env => RUNTIME_NAMES.iter().any(|start| name.starts_with(start)),
        Field::TaskCheck => true,
        Field::Config => name.starts_with("secret."),
    })
}
