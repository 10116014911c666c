//! The list of an index's entries, and the search in it.
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use stead_compose::catalog::{Header, Listing};
use stead_sys::sort::Order as _;
use stead_sys::text::excerpt;

pub(crate) const MAX_ENTRIES: usize = 5_000;
pub(crate) const MAX_LIST_BYTES: usize = 4 << 20;
const MAX_ITEM_BYTES: usize = 64 << 10;
const MAX_ID_BYTES: usize = 64;
const MAX_SKIPPED: usize = 100;
const MAX_TAGS: usize = 12;
const MAX_WORDS: usize = 16;

/// The layout and the file format of an index.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Format {
    #[default]
    Stead,
    Dokploy,
}

impl Format {
    pub(crate) fn list_file(self) -> &'static str {
        if self == Self::Stead { "index.json" } else { "meta.json" }
    }

    /// Returns the paths of an entry's Compose file and template.
    pub(crate) fn paths(self, id: &str) -> (String, Option<String>) {
        match self {
            Self::Stead => (format!("apps/{id}.yaml"), None),
            Self::Dokploy => (
                format!("blueprints/{id}/docker-compose.yml"),
                Some(format!("blueprints/{id}/template.toml")),
            ),
        }
    }
}

/// The entries of an index, without their files.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Contents {
    pub(crate) format: Format,
    pub(crate) apps: Vec<Listing>,
    pub(crate) skipped: Vec<String>,
    /// Unix seconds.
    pub(crate) fetched: i64,
}

impl Contents {
    /// Parses `index.json` or `meta.json`.
    pub(crate) fn parse(format: Format, bytes: &[u8]) -> Result<Self, String> {
        let file = format.list_file();
        let items: Vec<&RawValue> = stead_sys::json::from_slice(bytes).map_err(|error| {
            let cause = if error.is_data() {
                "expected a JSON list"
            } else {
                "invalid JSON; check for comments and trailing commas"
            };
            format!("{file}:{}:{}: {cause}", error.line(), error.column())
        })?;
        if items.len() > MAX_ENTRIES {
            return Err(format!("{file} has more than {MAX_ENTRIES} entries"));
        }
        let mut contents = Self { format, ..Self::default() };
        for (position, item) in items.iter().enumerate() {
            contents.add(&format!("{file}, entry {}", position + 1), of_json(item.get()));
        }
        Ok(contents)
    }

    /// Adds an entry, or records why it is left out.
    pub(crate) fn add(&mut self, location: &str, listing: Result<Listing, String>) {
        let error = match listing {
            Ok(app) if self.apps.iter().all(|other| other.id != app.id) => {
                return self.apps.push(app);
            }
            Ok(app) => format!("the ID `{}` is used twice", app.id),
            Err(error) => error,
        };
        if self.skipped.len() < MAX_SKIPPED {
            self.skipped.push(one_line(&format!("{location}: {error}"), 300));
        }
    }
}

/// Checks the ID of an entry or the name of an index. Both become parts of paths.
pub(crate) fn check_id(id: &str) -> Result<(), String> {
    let is_valid = id.len() <= MAX_ID_BYTES
        && id.starts_with(|c: char| c.is_ascii_alphanumeric())
        && id.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    is_valid.then_some(()).ok_or_else(|| {
        format!(
            "invalid name `{}`: expected at most {MAX_ID_BYTES} letters, digits, `-`, `_` and `.`",
            excerpt(id)
        )
    })
}

fn one_line(text: &str, max_chars: usize) -> String {
    text.trim().chars().take(max_chars).map(|c| if c.is_control() { ' ' } else { c }).collect()
}

/// `texts` are the name, the description and the URL of the documentation.
fn new<'a>(
    id: &str,
    texts: [&str; 3],
    tags: impl Iterator<Item = &'a str>,
) -> Result<Listing, String> {
    check_id(id)?;
    let [name, description, documentation] = texts;
    Ok(Listing {
        index: String::new(),
        id: id.to_owned(),
        name: one_line(if name.trim().is_empty() { id } else { name }, 80),
        description: one_line(description, 400),
        tags: tags.take(MAX_TAGS).map(|tag| one_line(tag, 40)).collect(),
        documentation: one_line(documentation, 300),
    })
}

pub(crate) fn of_header(id: &str, header: &Header) -> Result<Listing, String> {
    let texts = [&header.name, &header.description, &header.documentation].map(String::as_str);
    new(id, texts, header.tags.iter().map(String::as_str))
}

/// Reads an item of either format's list.
pub(crate) fn of_json(text: &str) -> Result<Listing, String> {
    if text.len() > MAX_ITEM_BYTES {
        return Err(format!("longer than {MAX_ITEM_BYTES} bytes"));
    }
    let item: serde_json::Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let get = |path: &str| item.pointer(path).and_then(|it| it.as_str()).unwrap_or_default();
    let links = ["/documentation", "/links/docs", "/links/website", "/links/github"].map(get);
    let link = links.into_iter().find(|url| !url.is_empty()).unwrap_or_default();
    let tags = item["tags"].as_array().into_iter().flatten().filter_map(|tag| tag.as_str());
    new(get("/id"), [get("/name"), get("/description"), link], tags)
}

/// Keeps the entries that contain every word. Those with a word in their name come first.
pub(crate) fn search(apps: &mut Vec<Listing>, query: &str) {
    let query = query.to_lowercase();
    let words: Vec<&str> = query.split_whitespace().take(MAX_WORDS).collect();
    apps.retain(|app| {
        let text =
            format!("{} {} {} {}", app.reference(), app.name, app.description, app.tags.join(" "))
                .to_lowercase();
        words.iter().all(|word| text.contains(word))
    });
    apps.order_by_cached_key(|app| {
        let name = app.name.to_lowercase();
        !words.iter().any(|word| name.contains(word))
    });
}
