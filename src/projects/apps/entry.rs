//! An entry in either format, and the project that it becomes.

use serde::{Deserialize, Serialize};
use stead_compose::catalog::{
    BUILT_IN, DOMAIN_VALUE, Details, Header, Install, LOGIN_VALUE, Listing, follow_domain,
};
use stead_compose::convert::Domain;
use stead_compose::record::{Definition, MAIN_FILE, Problem, Source};
use stead_sys::text::excerpt;

use crate::dokploy::Template;
use crate::generator::Generator;

/// Maximum size of each file of an entry.
pub(crate) const MAX_FILE_BYTES: usize = 512 << 10;
/// Maximum number of inputs and passwords.
const MAX_VALUES: usize = 100;
const MAX_INPUT_BYTES: usize = 4096;
const PASSWORD_CHARS: usize = 32;
const UNCHECKED: &str = "This entry comes from an added index. Its app may have no login, or make its first visitor the administrator.";

/// The text of an entry.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(crate) struct Files {
    pub(crate) compose: String,
    /// Dokploy's `template.toml`.
    pub(crate) template: Option<String>,
}

/// A parsed entry.
pub(crate) struct Entry {
    pub(crate) listing: Listing,
    pub(crate) files: Files,
    /// Empty for a template.
    pub(crate) header: Header,
    template: Option<Template>,
}

/// Reads and checks the header of an entry in stead's format.
pub(crate) fn read_header(compose: &str) -> Result<Header, String> {
    let header = Header::read(compose)?;
    if header.inputs.len() + header.passwords.len() > MAX_VALUES {
        return Err(format!("the header has more than {MAX_VALUES} inputs and passwords"));
    }
    let mut names = header.inputs.iter().map(|input| &input.name).chain(&header.passwords);
    if let Some(name) = names.find(|name| !is_free_name(name)) {
        return Err(format!("invalid or reserved name `{}` in the header", excerpt(name)));
    }
    if !header.web.is_empty() && format!("{}=a", header.web).parse::<Domain>().is_err() {
        return Err(format!("invalid `web` {:?}: expected `service:port`", excerpt(&header.web)));
    }
    Ok(header)
}

fn is_free_name(name: &str) -> bool {
    name.starts_with(|c: char| !c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
        && !name.starts_with("COMPOSE_")
        && ![DOMAIN_VALUE, LOGIN_VALUE].contains(&name)
}

/// Adds top-level keys to a Compose file. A file in an unusual layout gets a second document.
pub(crate) fn append(compose: &str, keys: &str) -> String {
    let is_plain = compose.lines().any(|line| line.starts_with("services:"));
    format!("{}\n{}\n{}\n", compose.trim_end(), if is_plain { "" } else { "---" }, keys.trim_end())
}

fn host_name(text: &str) -> Result<String, String> {
    let host = format!("a={}", text.trim()).parse::<Domain>().ok().map(|domain| domain.host);
    host.filter(|host| !host.contains(['/', '*'])).ok_or_else(|| match text.trim() {
        "" => "the app needs a domain, such as app.example.com".to_owned(),
        text => format!(
            "invalid domain `{}`: expected a host name such as app.example.com",
            excerpt(text)
        ),
    })
}

impl Entry {
    pub(crate) fn parse(listing: Listing, files: Files) -> Result<Self, String> {
        let template = files.template.as_deref().map(Template::parse).transpose()?;
        let header =
            if template.is_some() { Header::default() } else { read_header(&files.compose)? };
        Ok(Self { listing, files, header, template })
    }

    pub(crate) fn is_built_in(&self) -> bool {
        self.listing.index == BUILT_IN
    }

    pub(crate) fn source(&self) -> Source {
        Source::Catalog { index: self.listing.index.clone(), entry: self.listing.id.clone() }
    }

    fn needs_domain(&self) -> bool {
        !self.header.web.is_empty() || self.template.as_ref().is_some_and(Template::needs_domain)
    }

    /// Returns the host name of a request, or an empty string if the app needs none.
    pub(crate) fn host(&self, request: &Install) -> Result<String, String> {
        if self.needs_domain() {
            host_name(&request.domain)
        } else if request.domain.is_empty() {
            Ok(String::new())
        } else {
            Err("the app has no web service, so it takes no domain".to_owned())
        }
    }

    /// Returns why the login is on by default, or an empty string.
    pub(crate) fn login_reason(&self) -> &str {
        if self.header.login.is_empty() && !self.is_built_in() {
            UNCHECKED
        } else {
            &self.header.login
        }
    }

    pub(crate) fn has_login(&self, request: &Install) -> bool {
        request.login.unwrap_or_else(|| !self.login_reason().is_empty())
    }

    pub(crate) fn details(&self) -> Details {
        Details {
            listing: self.listing.clone(),
            compose: self.files.compose.clone(),
            inputs: self.header.inputs.clone(),
            needs_domain: self.needs_domain(),
            login_reason: self.login_reason().to_owned(),
            notes: self.header.notes.clone(),
        }
    }

    /// Returns a new project.
    pub(crate) fn define(
        &self,
        request: &Install,
        generator: &mut Generator,
    ) -> Result<Definition, String> {
        let host = self.host(request)?;
        let mut definition = match &self.template {
            Some(template) => template.define(self, &request.name, &host, generator)?,
            None => self.define_own(request, &host, generator)?,
        };
        definition.source = self.source();
        definition.settings.node.clone_from(&request.node);
        for (name, value) in &request.values.0 {
            if !is_free_name(name) || !definition.values.0.contains_key(name) {
                let known: Vec<&str> = definition
                    .values
                    .0
                    .keys()
                    .map(String::as_str)
                    .filter(|it| is_free_name(it))
                    .collect();
                let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
                return Err(format!(
                    "the app has no value `{}`; hint: it has {known}",
                    excerpt(name)
                ));
            }
            if value.len() > MAX_INPUT_BYTES || value.contains(char::is_control) {
                return Err(format!(
                    "invalid value of `{name}`: expected one line of at most {MAX_INPUT_BYTES} bytes"
                ));
            }
        }
        self.apply_choices(request, &mut definition);
        Ok(definition)
    }

    fn define_own(
        &self,
        request: &Install,
        host: &str,
        generator: &mut Generator,
    ) -> Result<Definition, String> {
        let mut definition = Definition::default();
        definition.files.0.insert(MAIN_FILE.to_owned(), self.files.compose.clone());
        let values = &mut definition.values.0;
        for input in &self.header.inputs {
            let given = request.values.0.get(&input.name).filter(|value| !value.is_empty());
            let missing =
                || format!("the app needs the value `{}`: {}", input.name, excerpt(&input.label));
            values.insert(
                input.name.clone(),
                given.or(input.default.as_ref()).ok_or_else(missing)?.clone(),
            );
        }
        for name in &self.header.passwords {
            values.insert(name.clone(), generator.password(PASSWORD_CHARS));
        }
        if !host.is_empty() {
            values.insert(DOMAIN_VALUE.to_owned(), host.to_owned());
            definition.domains.push(format!("{}={host}", self.header.web));
        }
        Ok(definition)
    }

    pub(crate) fn is_default(&self, name: &str, value: &str) -> bool {
        self.header.inputs.iter().any(|it| it.name == name && it.default.as_deref() == Some(value))
    }

    /// Sets the values that are neither empty nor defaults, and the login for the review.
    fn apply_choices(&self, request: &Install, definition: &mut Definition) {
        for (name, value) in &request.values.0 {
            if !value.is_empty() && !self.is_default(name, value) {
                definition.values.0.insert(name.clone(), value.clone());
            }
        }
        definition.values.0.insert(LOGIN_VALUE.to_owned(), self.has_login(request).to_string());
    }

    /// Turns `new` into the deleted project whose volumes were kept. The data needs its passwords,
    /// also those in files, and its image versions. Returns warnings.
    pub(crate) fn resume(
        &self,
        request: &Install,
        old: &Definition,
        new: &mut Definition,
    ) -> Vec<Problem> {
        new.files.clone_from(&old.files);
        new.values.clone_from(&old.values);
        self.apply_choices(request, new);
        follow_domain(old, new)
    }
}
