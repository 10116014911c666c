//! The `compose config` command.

use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use serde_json::{Value, json};
use stead_api_client::v1;
use stead_compose::calls::Adapter;
use stead_compose::convert::Options;
use stead_compose::deploy::Error;
use stead_compose::{Diagnostic, Loaded, Rendered, Step, VariableUse};
use stead_image::Reference;

use super::project::{self, ProjectArgs};
use crate::connection::Connection;
use crate::exit::{Failure, Outcome};
use crate::output;

/// Check the project's files, and print them merged and interpolated
///
/// Needs an agent only for digests. The output includes the values from .env and other env files.
#[derive(Debug, clap::Args)]
#[expect(clippy::struct_excessive_bools, reason = "one field per command-line switch")]
pub(crate) struct Args {
    /// Output format [default: yaml]
    #[arg(long, value_parser = ["yaml", "json"])]
    format: Option<String>,
    /// Same as `-format json`
    #[arg(long)]
    json: bool,
    /// Only check the files
    #[arg(long, short)]
    quiet: bool,
    /// Print the names of the services
    #[arg(long, group = "part")]
    services: bool,
    /// Print the names of the volumes
    #[arg(long, group = "part")]
    volumes: bool,
    /// Print the images
    #[arg(long, group = "part")]
    images: bool,
    /// Print the names of the networks
    #[arg(long, group = "part")]
    networks: bool,
    /// Print the names of the models
    #[arg(long, group = "part")]
    models: bool,
    /// Print the names of the profiles
    #[arg(long, group = "part")]
    profiles: bool,
    /// Print the variables that the files use, with their defaults
    #[arg(long, group = "part")]
    variables: bool,
    /// Print the values for interpolation
    #[arg(long, group = "part")]
    environment: bool,
    /// Pin each image to the digest that its registry reports to the agent
    #[arg(long)]
    resolve_image_digests: bool,
    /// Print an override file that has only the pinned images
    #[arg(long)]
    lock_image_digests: bool,
    /// Keep variables as they are written
    #[arg(long)]
    no_interpolate: bool,
    /// Leave out the default network and other implied values
    #[arg(long)]
    no_normalize: bool,
    /// Skip the checks that span several keys
    #[arg(long)]
    no_consistency: bool,
    /// Keep `env_file` instead of reading the files
    #[arg(long)]
    no_env_resolution: bool,
    /// Keep paths relative
    #[arg(long)]
    no_path_resolution: bool,
    /// Print a hash of each of these services, separated by commas, or of all with `*`
    #[arg(long, group = "part", value_name = "SERVICES", value_delimiter = ',')]
    hash: Vec<String>,
    /// File to write instead of stdout
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Services to print, with their dependencies [default: all]
    #[arg(value_name = "SERVICE")]
    names: Vec<String>,
    #[command(flatten)]
    project: ProjectArgs,
}

impl Args {
    fn skipped(&self, files: &ProjectArgs) -> Vec<Step> {
        let lists = [self.services, self.volumes, self.images, self.networks, self.models];
        let is_list = lists.contains(&true) || self.profiles || self.environment;
        let steps = [
            (self.no_interpolate || self.variables, Step::Interpolation),
            (self.no_normalize, Step::Normalization),
            (self.no_consistency, Step::Consistency),
            (self.no_env_resolution || is_list, Step::EnvFiles),
            (self.no_path_resolution, Step::Paths),
            (files.has_all_resources(), Step::Pruning),
        ];
        steps.into_iter().filter_map(|(is_skipped, step)| is_skipped.then_some(step)).collect()
    }

    /// Returns the lines to print instead of the document, if a flag selects them.
    fn list(&self, project: &Rendered) -> Option<Vec<String>> {
        let kinds =
            [(self.volumes, "volumes"), (self.networks, "networks"), (self.models, "models")];
        Some(if let Some((_, kind)) = kinds.into_iter().find(|(is_set, _)| *is_set) {
            project.document[kind]
                .as_object()
                .into_iter()
                .flat_map(|it| it.keys())
                .cloned()
                .collect()
        } else if self.services {
            project.services.clone()
        } else if self.images {
            project.services.iter().map(|name| image_of(&project.document, name)).collect()
        } else if self.profiles {
            project.profiles.iter().cloned().collect()
        } else if self.environment {
            project.environment.iter().map(|(name, value)| format!("{name}={value}")).collect()
        } else if self.variables && self.format.is_none() && !self.json {
            variable_table(project)
        } else if self.hash.is_empty() {
            return None;
        } else {
            let mut names = if self.hash == ["*"] { &project.services } else { &self.hash }.clone();
            names.sort();
            names.iter().map(|name| format!("{name} {}", project.hash(name))).collect()
        })
    }

    fn text(&self, mut project: Rendered) -> String {
        if let Some(lines) = self.list(&project) {
            return lines.into_iter().map(|line| line + "\n").collect();
        }
        let is_json = self.json || self.format.as_deref() == Some("json");
        if self.variables {
            let all = project.variables.iter();
            project.document = all.map(|(name, it)| (name, variable(name, it, is_json))).collect();
        }
        if is_json { format!("{:#}\n", project.document) } else { project.to_yaml() }
    }
}

pub(super) async fn run(args: Args, outer: ProjectArgs, connection: &Connection) -> Outcome {
    let files = args.project.clone().after(outer).with_stored_values(connection).await;
    let skipped = args.skipped(&files);
    let names = args.names.iter().chain(&args.hash).filter(|name| *name != "*");
    let names: Vec<String> = names.cloned().collect();
    let (mut rendered, _) =
        files.read(|disk, options| stead_compose::render(disk, options, &names, &skipped))?;
    if args.resolve_image_digests || args.lock_image_digests {
        let pinned = pin_images(&mut rendered.document, connection).await?;
        if args.lock_image_digests {
            rendered.document = pinned;
        }
    }
    let text = args.text(rendered);
    match &args.output {
        _ if args.quiet => {}
        Some(path) => save(path, &text)?,
        None => text.strip_suffix('\n').into_iter().for_each(output::document),
    }
    if skipped.iter().all(|step| matches!(step, Step::Paths | Step::Pruning)) {
        let diagnostics = check(files.load_for(&names)?);
        if diagnostics.iter().any(Diagnostic::is_error) {
            return Err(project::rejected(&diagnostics));
        }
        project::report(&diagnostics);
    }
    Ok(0)
}

/// Only its owner can read a new file, because the text includes secret values.
fn save(path: &Path, text: &str) -> Result<(), Failure> {
    let file =
        std::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes()))
        .map_err(|error| Failure::new(format!("failed to write {}: {error}", path.display())))
}

fn image_of(document: &Value, service: &str) -> String {
    let built = || format!("{}-{service}", document["name"].as_str().unwrap_or_default());
    document["services"][service]["image"].as_str().map_or_else(built, str::to_owned)
}

fn variable_table(project: &Rendered) -> Vec<String> {
    let width = project.variables.keys().map(String::len).max().unwrap_or(0).max(17);
    let line = |[name, required, default, alternate]: [&str; 4]| {
        format!("{name:width$}   {required:20}{default:17}   {alternate}")
    };
    let rows = project.variables.iter();
    let rows = rows
        .map(|(name, it)| line([name, &it.is_required.to_string(), &it.default, &it.alternate]));
    std::iter::once(line(["NAME", "REQUIRED", "DEFAULT VALUE", "ALTERNATE VALUE"]))
        .chain(rows)
        .collect()
}

/// Compose's YAML has the keys of its JSON in lower case.
fn variable(name: &str, used: &VariableUse, is_json: bool) -> Value {
    let keys = ["Name", "DefaultValue", "PresenceValue", "Required"];
    let keys = keys.map(|key| if is_json { key.to_owned() } else { key.to_ascii_lowercase() });
    let values = [json!(name), json!(used.default), json!(used.alternate), json!(used.is_required)];
    keys.into_iter().zip(values).collect()
}

/// Adds a digest to each image, and returns an override file with only the images.
async fn pin_images(document: &mut Value, connection: &Connection) -> Result<Value, Failure> {
    let (client, mut pinned) = (connection.client(), json!({ "services": {} }));
    for (name, service) in document["services"].as_object_mut().into_iter().flatten() {
        let reference = service["image"].as_str().map(str::parse);
        let Some(Ok(Reference::Registry(image))) = reference else { continue };
        if image.digest().is_none() {
            let image = image.to_string();
            let found = v1::image_digest().with("image", &image).send(&Adapter(&client)).await;
            let found = found.map_err(|error| super::api::failure(Error::Failed(error)))?;
            service["image"] = format!("{image}@{}", found.digest).into();
        }
        pinned["services"][name]["image"] = service["image"].clone();
    }
    Ok(pinned)
}

/// Returns the loader's diagnostics, and those that `compose up` adds when it converts the project.
fn check(loaded: Loaded) -> Vec<Diagnostic> {
    if loaded.has_errors() {
        return loaded.diagnostics;
    }
    let directory = Some(loaded.project.directory.clone());
    let options = Options { directory, ..Options::default() };
    let converted = stead_compose::convert(&loaded.project, &options);
    let more = converted.map_or_else(|errors| errors, |conversion| conversion.diagnostics);
    [loaded.diagnostics, more].concat()
}
