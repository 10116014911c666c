//! Combines the documents of a project into one tree, and follows `include` and `extends`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use super::context::{Context, Scope, parent, suggest};
use super::merge::{merge, settle};
use super::node::{Map, NODE_BYTES, Node, Value};
use super::normalize::normalize;
use super::schema::{PROJECT, SERVICE};
use super::{Step, discover, interpolate, yaml};
use crate::{Diagnostic, Location};

/// Maximum length of a chain of `include` or `extends`.
const MAX_CHAIN: usize = 32;

/// Returns the documents of the files, in order.
pub(super) fn parse(
    cx: &mut Context<'_>,
    files: &[PathBuf],
    at: &Location,
) -> Result<Vec<Node>, Diagnostic> {
    let mut documents = Vec::new();
    for path in files {
        let text = cx.read_text(path, at)?.ok_or_else(|| cx.missing(path, at))?;
        let file = cx.file(path);
        documents.extend(yaml::parse(cx, &text, &file)?);
    }
    Ok(documents)
}

/// Merges documents in the current scope. `chain` holds the files that are being read.
pub(super) fn assemble(
    cx: &mut Context<'_>,
    documents: Vec<Node>,
    chain: &mut Vec<PathBuf>,
) -> Result<Node, Diagnostic> {
    let mut root = Node { value: Value::Map(Map::new()), ..Node::default() };
    for mut document in documents {
        prepare(cx, &mut document);
        for item in document.remove("include").unwrap_or_default().items() {
            let included = include(cx, item, chain)?;
            add(cx, &mut root, included)?;
        }
        if let Some(services) = document.get_mut("services").and_then(Node::map_mut) {
            let mut extender = Extender { files: BTreeMap::new(), chain: Vec::new() };
            let names = services.iter().filter(|(_, service)| service.get("extends").is_some());
            // The bases stay unresolved meanwhile, so that every link of a chain is counted.
            let mut resolved = Map::new();
            for (name, _) in names {
                let service = extender.resolve(cx, services, name, &Location::default())?;
                resolved.insert(name.clone(), service);
            }
            services.extend(resolved);
        }
        add(cx, &mut root, document)?;
    }
    Ok(root)
}

fn add(cx: &mut Context<'_>, root: &mut Node, document: Node) -> Result<(), Diagnostic> {
    // Settling visits the whole tree, so many small documents must not be free.
    cx.spend(root.bytes() / 16, &document.location)?;
    merge(root, document, &PROJECT);
    settle(root, &PROJECT);
    Ok(())
}

fn prepare(cx: &mut Context<'_>, document: &mut Node) {
    if cx.skips(Step::Interpolation) {
        interpolate::collect(document, &mut cx.references);
    } else {
        interpolate::document(cx, document);
    }
    normalize(cx, document, "the Compose file", &PROJECT);
}

/// Loads an item of `include` as a project with its own directory and `.env`.
fn include(
    cx: &mut Context<'_>,
    item: &Node,
    chain: &mut Vec<PathBuf>,
) -> Result<Node, Diagnostic> {
    let paths = |key: &str| -> Vec<PathBuf> {
        item.list(key).iter().filter_map(Node::as_path).map(Path::to_owned).collect()
    };
    let (files, at) = (paths("path"), &item.location);
    let Some(first) = files.first() else { return Ok(Node::default()) };
    if let Some(file) = files.iter().find(|file| chain.contains(file)) {
        let message = format!("{} includes itself", cx.file(file));
        return Err(Diagnostic::error(at, message).with_hint("remove one `include` of the cycle"));
    } else if chain.len() > MAX_CHAIN {
        return Err(Diagnostic::error(
            at,
            format!("`include` is nested more than {MAX_CHAIN} files deep"),
        ));
    }
    let directory = item.get("project_directory").and_then(Node::as_path);
    let directory = directory.map_or_else(|| parent(first), Path::to_owned);
    let mut variables = (*cx.scope.variables).clone();
    cx.spend(variables.values().map(|value| NODE_BYTES + value.as_str().len()).sum(), at)?;
    discover::add_variables(cx, &mut variables, &paths("env_file"), &directory, at)?;
    let documents = parse(cx, &files, at)?;
    let depth = chain.len();
    chain.extend(files);
    let scope = Scope { directory, variables: Rc::new(variables) };
    let mut included = cx.in_scope(scope, |cx| {
        let mut included = assemble(cx, documents, chain)?;
        super::resolve::secret_values(cx, &mut included)?;
        Ok::<_, Diagnostic>(included)
    })?;
    chain.truncate(depth);
    included.remove("name");
    Ok(included)
}

/// Resolves the `extends` of one document.
struct Extender {
    /// The services of the other files that have been read.
    files: BTreeMap<PathBuf, Rc<Map>>,
    /// The names and positions of the services that are being resolved.
    chain: Vec<(String, Location)>,
}

impl Extender {
    /// Returns the service `name`, which is referred to at `at`, merged into its bases.
    fn resolve(
        &mut self,
        cx: &mut Context<'_>,
        services: &Map,
        name: &str,
        at: &Location,
    ) -> Result<Node, Diagnostic> {
        let Some(service) = services.get(name) else {
            let error =
                Diagnostic::error(at, format!("`extends` names the undefined service `{name}`"));
            let known = services.keys().map(String::as_str);
            return Err(suggest(error, name, known, "define it, or name its file with `file`"));
        };
        cx.spend(service.bytes(), &service.key)?;
        let mut service = service.clone();
        let Some(extends) = service.remove("extends") else { return Ok(service) };
        let Some(base) = extends.str("service") else { return Ok(service) };
        let link = (name.to_owned(), service.key.clone());
        if self.chain.contains(&link) {
            let message = format!("service `{name}` extends itself");
            return Err(
                Diagnostic::error(at, message).with_hint("remove one `extends` of the cycle")
            );
        } else if self.chain.len() >= MAX_CHAIN {
            let message = format!("`extends` is nested more than {MAX_CHAIN} services deep");
            return Err(Diagnostic::error(at, message));
        }
        self.chain.push(link);
        let other = extends.get("file").and_then(Node::as_path);
        let other = other.map(|path| self.services_of(cx, path, &extends.key)).transpose()?;
        let mut merged =
            self.resolve(cx, other.as_deref().unwrap_or(services), base, &extends.key)?;
        self.chain.pop();
        settle(&mut merged, &SERVICE);
        let (location, key, order, tag) =
            (service.location.clone(), service.key.clone(), service.order, service.tag);
        merge(&mut merged, service, &SERVICE);
        Ok(Node { location, key, order, tag, value: merged.value })
    }

    fn services_of(
        &mut self,
        cx: &mut Context<'_>,
        path: &Path,
        at: &Location,
    ) -> Result<Rc<Map>, Diagnostic> {
        if let Some(services) = self.files.get(path) {
            return Ok(Rc::clone(services));
        }
        let mut root = Node::default();
        for mut document in parse(cx, &[path.to_owned()], at)? {
            let scope = Scope { directory: parent(path), ..cx.scope.clone() };
            cx.in_scope(scope, |cx| prepare(cx, &mut document));
            merge(&mut root, document, &PROJECT);
        }
        let services = root.get_mut("services").and_then(Node::map_mut).map(std::mem::take);
        let services = Rc::new(services.unwrap_or_default());
        Ok(Rc::clone(self.files.entry(path.to_owned()).or_insert(services)))
    }
}
