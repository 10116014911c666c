//! Converts an entry in the format of Dokploy's templates to a project with stead's header.

mod helpers;

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};
use stead_compose::catalog::HEADER_KEY;
use stead_compose::project::Service;
use stead_compose::record::{Definition, MAIN_FILE};
use stead_compose::{LoadOptions, MemoryFiles};
use stead_sys::sort::CollectMap as _;
use stead_sys::text::excerpt;

use self::helpers::{Expander, MAX_HOSTS};
use crate::entry::{Entry, append};
use crate::generator::Generator;
use crate::risks::{first_error, load};

const MAX_ITEMS: usize = 2_000;
const NOTES: &str = "See the app's documentation for the first login. Its generated passwords are in the project's environment.";

/// A `template.toml`.
pub(crate) struct Template {
    variables: BTreeMap<String, String>,
    domains: Vec<Value>,
    /// Lines of an env file.
    env: Vec<String>,
    mounts: Vec<Value>,
    uses_domain: bool,
}

fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Null => String::new(),
        other => other.to_string(),
    }
}

fn env_lines(env: &Value) -> Vec<String> {
    match env {
        Value::Array(items) => items.iter().flat_map(env_lines).collect(),
        Value::Object(pairs) => {
            pairs.iter().map(|(name, it)| format!("{name}={}", text(it))).collect()
        }
        other => vec![text(other)],
    }
}

impl Template {
    pub(crate) fn parse(source: &str) -> Result<Self, String> {
        let root: Value = toml::from_str(source).map_err(|error| {
            let before = error.span().and_then(|span| source.get(..span.start)).unwrap_or_default();
            format!(
                "template.toml:{}: {}",
                before.matches('\n').count() + 1,
                excerpt(error.message())
            )
        })?;
        // Many templates have empty tables as placeholders.
        let list = |name: &str, required: &str| -> Vec<Value> {
            let items = root["config"][name].as_array().into_iter().flatten();
            items.filter(|item| !text(&item[required]).is_empty()).cloned().collect()
        };
        let (domains, mounts) = (list("domains", "serviceName"), list("mounts", "filePath"));
        if list("domains", "host").iter().any(|it| text(&it["serviceName"]).is_empty()) {
            return Err("template.toml: a domain has a `host`, but no `serviceName`".to_owned());
        }
        // In TOML, an `env` that follows a domain belongs to that domain.
        let tables = domains.iter().chain([&root["config"]]);
        let env: Vec<String> = tables.flat_map(|table| env_lines(&table["env"])).collect();
        let variables = root["variables"].as_object().into_iter().flatten();
        let variables: BTreeMap<_, _> =
            variables.map(|(name, it)| (name.clone(), text(it))).collect_map();
        if variables.len() + domains.len() + env.len() + mounts.len() > MAX_ITEMS {
            return Err(format!("template.toml has more than {MAX_ITEMS} items"));
        }
        Ok(Self { variables, domains, env, mounts, uses_domain: source.contains("${domain}") })
    }

    pub(crate) fn needs_domain(&self) -> bool {
        self.uses_domain || !self.domains.is_empty()
    }

    pub(crate) fn define(
        &self,
        entry: &Entry,
        project: &str,
        host: &str,
        generator: &mut Generator,
    ) -> Result<Definition, String> {
        let mut expander = Expander::new(&self.variables, project, host, generator);
        let mut definition =
            Definition { domains: self.routes(&mut expander)?, ..Definition::default() };
        definition.values.0 = self.values(project, &mut expander)?;
        for mount in &self.mounts {
            let path = file_path(&expander.expand(&text(&mount["filePath"]))?)?;
            definition.files.0.insert(path, expander.expand(&text(&mount["content"]))?);
        }
        use_chosen_host(&mut definition, host);
        // Dokploy runs a project in a sibling of `files`, and serves new domains without TLS.
        let mut compose = entry.files.compose.replace("../files", "./files");
        let routed = definition.domains.iter().map(String::as_str).filter_map(host_of);
        let hosts: BTreeSet<&str> =
            routed.chain(expander.hosts.iter().map(String::as_str)).collect();
        if hosts.len() > MAX_HOSTS {
            return Err(format!("the template has more than {MAX_HOSTS} domains"));
        }
        for host in hosts {
            for text in definition.values.0.values_mut().chain(definition.files.0.values_mut()) {
                *text = with_https(text, host);
            }
            for (name, _) in definition.values.0.iter().filter(|(_, value)| *value == host) {
                compose = with_https(&compose, &format!("${{{name}}}"));
            }
        }
        definition.files.0.insert(MAIN_FILE.to_owned(), compose.clone());
        let services = load(project, &definition)?.project.services;
        let dumps: BTreeMap<_, _> =
            services.iter().filter_map(|it| Some((&it.name, dump(it)?))).collect_map();
        let shown: Vec<&String> =
            definition.values.0.keys().filter(|name| name.contains("ADMIN")).collect();
        let header = json!({ HEADER_KEY: {
            "name": entry.listing.name,
            "documentation": entry.listing.documentation,
            "notes": NOTES,
            "show": shown,
            "dump": dumps,
            "update": { "*": "digest" },
        }});
        definition
            .files
            .0
            .insert(MAIN_FILE.to_owned(), append(&compose, &stead_compose::to_yaml(header)));
        Ok(definition)
    }

    fn routes(&self, expander: &mut Expander<'_>) -> Result<Vec<String>, String> {
        if self.domains.iter().any(|domain| domain["host"] == "${main_domain}") {
            expander.expand("${main_domain}")?;
        }
        let mut routes = Vec::new();
        for domain in &self.domains {
            let (service, path) = (text(&domain["serviceName"]), text(&domain["path"]));
            let host = match text(&domain["host"]).as_str() {
                "" => expander.new_host(&service)?,
                "${domain}" if !self.variables.contains_key("domain") => {
                    expander.new_host(&service)?
                }
                host => expander.expand(host)?,
            };
            let target = format!("{service}:{}", expander.expand(&text(&domain["port"]))?);
            routes.push(format!(
                "{}={host}{}",
                target.trim_end_matches(':'),
                path.trim_end_matches('/')
            ));
        }
        Ok(routes)
    }

    /// Reads the lines as Compose reads `.env`, so they can use quotes and refer to each other.
    fn values(
        &self,
        project: &str,
        expander: &mut Expander<'_>,
    ) -> Result<BTreeMap<String, String>, String> {
        let mut options = LoadOptions { directory: "/app".into(), ..LoadOptions::default() };
        let mut lines = vec![format!("APP_NAME={project}")];
        for line in &self.env {
            let line = expander.expand(line.trim())?;
            let Some((name, value)) = line.split_once('=') else { continue };
            if name.starts_with('#') || name.starts_with("COMPOSE_") {
                continue;
            }
            if value.contains('\n') && !value.starts_with(['"', '\'']) {
                options.environment.insert(name.to_owned(), value.to_owned());
            } else {
                lines.push(line);
            }
        }
        let files = MemoryFiles::default().with("/app/.env", lines.join("\n"));
        let files = files.with(format!("/app/{MAIN_FILE}"), "services: {a: {image: a}}");
        let rendered = stead_compose::render(&files, &options, &[], &[]);
        let mut values = rendered.map_err(|all| first_error(&all))?.environment;
        values.retain(|name, _| !name.starts_with("COMPOSE_"));
        Ok(values)
    }
}

fn host_of(route: &str) -> Option<&str> {
    route.split(['=', '/']).nth(1)
}

/// Moves the first route to `host` if a template has only names below it, such as `app.${domain}`.
fn use_chosen_host(definition: &mut Definition, host: &str) {
    let Definition { domains, values, files, .. } = definition;
    let hosts: Vec<&str> = domains.iter().map(String::as_str).filter_map(host_of).collect();
    let first = hosts.first().copied().unwrap_or_default().to_owned();
    let conflicts = |other: &&str| *other == host || (*other != first && other.contains(&first));
    // The Compose file could derive the name from a value.
    let is_derived = values.0.values().any(|value| value == host);
    if !first.ends_with(&format!(".{host}")) || is_derived || hosts.iter().any(conflicts) {
        return;
    }
    for text in domains.iter_mut().chain(values.0.values_mut()).chain(files.0.values_mut()) {
        *text = text.replace(&first, host);
    }
}

/// Returns the path in the project of a mount's `filePath`.
fn file_path(path: &str) -> Result<String, String> {
    let inside = path.strip_prefix("../files/").unwrap_or(path);
    let parts: Vec<&str> = inside.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    if parts.is_empty() || parts.contains(&"..") {
        return Err(format!("invalid filePath `{}`: expected a path without `..`", excerpt(path)));
    }
    Ok(format!("files/{}", parts.join("/")))
}

/// Changes the URLs of `host` to HTTPS, except for those with a port.
fn with_https(text: &str, host: &str) -> String {
    let (plain, secure) = (format!("http://{host}"), format!("https://{host}"));
    let mut parts = text.split(plain.as_str());
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |out, part| {
        out + if part.starts_with(':') { plain.as_str() } else { secure.as_str() } + part
    })
}

/// Returns the dump command for the official image of a database.
fn dump(service: &Service) -> Option<&'static str> {
    let image = service.image.as_str().split([':', '@']).next()?;
    let has = |name: &str| service.environment.get(name).is_some_and(|it| !it.as_str().is_empty());
    // A service with its own command may be a client, or listen on another socket.
    if service.command.is_some() || service.entrypoint.is_some() {
        return None;
    }
    match image.trim_start_matches("docker.io/").trim_start_matches("library/") {
        "postgres" | "pgvector/pgvector" | "postgis/postgis" if has("POSTGRES_PASSWORD") => {
            Some(r#"PGPASSWORD="$POSTGRES_PASSWORD" pg_dumpall -U "${POSTGRES_USER:-postgres}""#)
        }
        "mysql" if has("MYSQL_ROOT_PASSWORD") => {
            Some(r#"MYSQL_PWD="$MYSQL_ROOT_PASSWORD" mysqldump -uroot -A --single-transaction"#)
        }
        "mariadb" if has("MARIADB_ROOT_PASSWORD") || has("MYSQL_ROOT_PASSWORD") => Some(
            r#"MYSQL_PWD="${MARIADB_ROOT_PASSWORD:-$MYSQL_ROOT_PASSWORD}" mariadb-dump -uroot -A --single-transaction"#,
        ),
        _ => None,
    }
}
