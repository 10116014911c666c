//! Generates apps whose tasks mount random kinds of stores, as Compose files and as job files.

use std::fmt::Write as _;

use serde_json::{Value, json};

use crate::agent::cluster::rng::Rng;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Named,
    Bind,
    /// Within the source of an earlier bind mount.
    Nested,
    /// The source of an earlier mount.
    Repeated,
    File,
    /// A directory with the name of a configuration file.
    Misnamed,
    /// A path in the project's directory, or in that of the task.
    Relative,
    /// A `VOLUME` of the image.
    Image,
    /// Compose only.
    Anonymous,
    /// Job files only, like the rest: a `volume` block.
    Block,
    JobVariable,
    NodeVariable,
}

const KINDS: [Kind; 12] = [
    Kind::Named,
    Kind::Bind,
    Kind::Nested,
    Kind::Repeated,
    Kind::File,
    Kind::Misnamed,
    Kind::Relative,
    Kind::Image,
    Kind::Anonymous,
    Kind::Block,
    Kind::JobVariable,
    Kind::NodeVariable,
];
const TASKS: [&str; 2] = ["a", "b"];
const IDLE: &str = "trap 'exit 0' TERM; while :; do /bin/busybox usleep 100000; done";
/// The `VOLUME` of the test's image.
pub(super) const IMAGE_VOLUME: &str = "/image";

#[derive(Debug, Clone)]
pub(super) struct Store {
    kind: Kind,
    pub(super) task: &'static str,
    /// A part of each name by which stead may refer to it.
    pub(super) label: String,
    source: String,
    target: String,
}

impl Store {
    /// Returns the path of a file in it, as the task sees that.
    pub(super) fn marker(&self) -> String {
        let Self { target, .. } = self;
        if self.kind == Kind::File { target.clone() } else { format!("{target}/marker") }
    }
}

#[derive(Debug)]
pub(super) struct App {
    pub(super) name: String,
    pub(super) is_project: bool,
    pub(super) stores: Vec<Store>,
    /// The value of `x-stead-backup` for the first task.
    backup: &'static str,
}

impl App {
    /// Even seeds give Compose files.
    pub(super) fn generate(seed: u64) -> Self {
        let (rng, name, is_project) =
            (&mut Rng::new(seed), format!("app{seed}"), seed.is_multiple_of(2));
        let mut kinds = KINDS.to_vec();
        kinds.retain(|it| match it {
            Kind::Anonymous => is_project,
            Kind::Block | Kind::JobVariable | Kind::NodeVariable => !is_project,
            _ => true,
        });
        let mut stores: Vec<Store> = Vec::new();
        for number in 0..6 {
            let kind = kinds.remove(usize::try_from(rng.below(kinds.len() as u64)).unwrap());
            let (task, mut label) = (rng.one_of(&TASKS), format!("s{number}x"));
            let bind = stores.iter().find(|it| matches!(it.kind, Kind::Bind | Kind::Misnamed));
            let earlier = stores.iter().find(|it| matches!(it.kind, Kind::Bind | Kind::Named));
            let ending = if kind == Kind::Misnamed { ".conf" } else { "" };
            let mut target = format!("/{label}{ending}");
            let source = match (kind, bind, earlier) {
                (Kind::Named | Kind::Block, ..) => format!("{name}-{label}"),
                (Kind::Nested, Some(outer), _) => format!("{}/{label}", outer.source),
                (Kind::Repeated, _, Some(other)) => {
                    label.clone_from(&other.label);
                    other.source.clone()
                }
                (Kind::Relative, ..) => format!("./{label}"),
                (Kind::JobVariable, ..) => format!("/srv/$${{NOMAD_JOB_NAME}}/{label}"),
                (Kind::NodeVariable, ..) => format!("/srv/{name}/$${{node.datacenter}}/{label}"),
                (Kind::Anonymous, ..) => String::new(),
                (Kind::Image, ..) => {
                    (label, target) = (".image-".to_owned(), IMAGE_VOLUME.to_owned());
                    String::new()
                }
                _ => format!("/srv/{name}/{label}{ending}"),
            };
            stores.push(Store { kind, task, label, source, target });
        }
        Self { name, is_project, stores, backup: rng.one_of(&["true", "live"]) }
    }

    /// Returns the commands that create the sources which no task creates.
    pub(super) fn preparation(&self) -> String {
        let mut script = format!("mkdir -p /srv/{}\n", self.name);
        for Store { kind, source, .. } in &self.stores {
            if *kind == Kind::File {
                _ = writeln!(script, "touch {source}");
            } else if *kind == Kind::Block {
                let spec = format!("type = \"host\"\nname = \"{source}\"\nplugin_id = \"mkdir\"");
                _ = writeln!(script, "echo '{spec}' | stead volume create -");
            }
        }
        script
    }

    /// Returns the name and the text of its file.
    pub(super) fn file(&self, tag: u8) -> (&'static str, String) {
        if self.is_project {
            ("compose.yaml", self.compose(tag).to_string())
        } else {
            ("app.nomad.hcl", self.job(tag))
        }
    }

    fn of_task(&self, task: &str) -> impl Iterator<Item = &Store> {
        self.stores.iter().filter(move |it| it.task == task && it.kind != Kind::Image)
    }

    fn compose(&self, tag: u8) -> Value {
        let mut file = json!({"name": self.name, "volumes": {}});
        for task in TASKS {
            let entry = |it: &Store| {
                format!("{}:{}", it.source, it.target).trim_start_matches(':').to_owned()
            };
            file["services"][task] = json!({
                "image": format!("web:{}", if task == TASKS[0] { tag } else { 1 }),
                "command": ["/bin/busybox", "sh", "-c", IDLE, tag.to_string()],
                "volumes": self.of_task(task).map(entry).collect::<Vec<_>>(),
            });
        }
        file["services"][TASKS[0]]["x-stead-backup"] = json!(self.backup);
        for store in self.stores.iter().filter(|it| it.kind == Kind::Named) {
            file["volumes"][&store.source] = json!({});
        }
        file
    }

    fn job(&self, tag: u8) -> String {
        let mut text = format!("job {:?} {{\n", self.name);
        for task in TASKS {
            let (mut blocks, mut mounts, mut entries) = (String::new(), String::new(), Vec::new());
            for Store { kind, source, target, .. } in self.of_task(task) {
                if *kind == Kind::Block {
                    blocks = format!("volume \"v\" {{\ntype = \"host\"\nsource = {source:?}\n}}");
                    mounts =
                        format!("volume_mount {{\nvolume = \"v\"\ndestination = {target:?}\n}}");
                } else {
                    entries.push(format!("{source}:{target}"));
                }
            }
            let backup = if task == TASKS[0] { self.backup } else { "true" };
            _ = writeln!(
                text,
                r#"group "{task}" {{
  update {{ min_healthy_time = "1s" }}
  {blocks}
  task "{task}" {{
    driver = "docker"
    meta {{ stead_backup = "{backup}" }}
    config {{
      image         = "web:{tag}"
      args          = ["/bin/busybox", "sh", "-c", {IDLE:?}, "{tag}"]
      volume_driver = "local"
      volumes       = {entries:?}
    }}
    {mounts}
    resources {{
      cpu    = 10
      memory = 32
    }}
  }}
}}"#
            );
        }
        text + "}\n"
    }
}
