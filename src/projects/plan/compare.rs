//! Finds the risks of replacing one job with another. Counts are ignored, so a stopped, paused or
//! scaled group is compared like a running one.
//!
//! Pure: no I/O, clock or randomness.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use stead_compose::convert::{Domain, PublicPort};
use stead_compose::deploy::openings;
use stead_model::image_pin::ImageName;
use stead_model::update_policy::version;
use stead_model::{Job, grant};

use crate::ports::{self, Reach};
use crate::risk::{Kind, Origin, Risk};
use crate::service::{Service, repository};
use crate::{data, rights};

/// Number of findings that one risk names.
const MAX_FINDINGS: usize = 5;

/// The circumstances of a change that its jobs do not show.
#[derive(Debug, Default)]
pub struct Facts {
    /// Selects the wording of hints.
    pub origin: Origin,
    /// The domains that the request itself adds, which are no risk on their own.
    pub requested_domains: Vec<String>,
    /// The same for public ports.
    pub requested_ports: Vec<String>,
    /// The named and dynamic volumes that exist in the namespace, if they are known.
    pub volumes: Option<BTreeSet<String>>,
    /// The `VOLUME` paths of the old image, by task. Only [`data::remounted`] tasks need them.
    pub image_paths: BTreeMap<String, Vec<String>>,
    /// The old stores in which the node has found a directory or a database, whatever their names.
    pub directories: BTreeSet<PathBuf>,
    /// Whether the data goes back with the code.
    pub returns_data: bool,
    /// The tasks whose code the history shows to precede the running code.
    pub older: BTreeSet<String>,
    /// The data that other apps use, which an undo leaves or a restore replaces.
    pub shared: Vec<String>,
    /// An example of the files outside its volumes, by task.
    pub stray_files: BTreeMap<String, String>,
}

/// The messages, by kind and subject.
#[derive(Default)]
struct Findings(BTreeMap<(Kind, String), BTreeSet<String>>);

impl Findings {
    fn add(&mut self, kind: Kind, subject: &str, message: String) {
        self.0.entry((kind, subject.to_owned())).or_default().insert(message);
    }
}

/// Returns one risk for each kind and subject, in that order.
pub fn risks(old: &Job, new: &Job, facts: &Facts) -> Vec<Risk> {
    let mut found = Findings::default();
    add_openings(&mut found, old, new, facts);
    for source in data::detached(old, new, facts) {
        let name = source.to_string_lossy();
        let shown = if source.is_absolute() {
            format!("host path {name}")
        } else {
            format!("volume `{name}`")
        };
        let text = "Its data is kept, but a mount that replaces it starts without that data";
        found.add(Kind::DetachesData, &name, format!("the {shown} is no longer mounted. {text}"));
    }
    for service in Service::all(new) {
        let name = &service.task.name;
        let mut add = |kind, text: &str| found.add(kind, name, format!("`{name}` {text}"));
        if let Some(text) = older_code(old, service, facts) {
            add(Kind::OlderCode, &text);
        }
        if ports::joins_host(old, service) {
            add(Kind::Opens, "joins the host's network, with every port on which it listens");
        }
        let gained = rights::gained(old, service, true);
        if !gained.is_empty() {
            add(Kind::NewRights, &format!("gets {}", gained.join(", ")));
        }
        if rights::loses_user_namespace(old, service) {
            add(Kind::NewRights, "loses its user namespace: its root becomes the host's root");
        }
    }
    for (task, path) in &facts.stray_files {
        let text = format!(
            "`{task}` has files outside its volumes, such as {path}, which go to the trash"
        );
        found.add(Kind::DiscardsFiles, task, text);
    }
    for name in &facts.shared {
        let effect = if facts.origin == Origin::Restore {
            "this also replaces their data"
        } else {
            "an undo leaves it as it is"
        };
        found.add(Kind::SharedData, name, format!("{name} is shared with other apps, so {effect}"));
    }
    let risk = |((kind, subject), all): ((Kind, String), BTreeSet<String>)| {
        let more =
            (all.len() > MAX_FINDINGS).then(|| format!("and {} more", all.len() - MAX_FINDINGS));
        let shown: Vec<_> = all.into_iter().take(MAX_FINDINGS).chain(more).collect();
        Risk::new(kind, &subject, shown.join("; "), hint(kind, facts.origin))
    };
    found.0.into_iter().map(risk).collect()
}

/// Returns a risk for each service of an admitted job that uses its [grant] for more than in the
/// `old` job. Host paths, and requests that the job already had, count only if `is_strict`.
#[doc(hidden)]
pub fn new_grants(old: Option<&Job>, new: &Job, is_strict: bool) -> Vec<Risk> {
    let none = Job::default();
    let old = old.unwrap_or(&none);
    let risk = |service: Service<'_>| {
        grant::rights(service.task).find(|it| is_strict || *it != grant::HOST_PATHS)?;
        let (name, mut gained) = (&service.task.name, rights::gained(old, service, is_strict));
        if grant::has(service.task, grant::RAW_SOCKETS) && ports::joins_host(old, service) {
            gained.push("the capability NET_RAW in the host's network".to_owned());
        }
        let message = format!("`{name}` gets {}", gained.join(", "));
        let hint = "if you trust the image with that access, confirm it as root or an Admin";
        (!gained.is_empty()).then(|| Risk::new(Kind::NewRights, name, message, hint))
    };
    Service::all(new).filter_map(risk).collect()
}

/// Returns the way to avoid a risk.
pub fn hint(kind: Kind, origin: Origin) -> &'static str {
    let goes_back = matches!(origin, Origin::Undo | Origin::Restore | Origin::StateSnapshot);
    match (kind, origin) {
        (Kind::DiscardsFiles, _) => "to keep using them, copy them into a volume first",
        (Kind::NoWayBack, _) => {
            "free some space, or name large paths in `x-stead-snapshot-exclude` (in HCL, \
             `stead_snapshot_exclude`)"
        }
        (Kind::SharedData, _) => {
            "to return it for all of its apps, restore its copy from the trash"
        }
        (Kind::OlderCode, Origin::Restore) => {
            "restore the whole app from a complete backup, or update its image first"
        }
        (Kind::OlderCode, Origin::StateSnapshot) => {
            "deploy the newer version again, or restore the data from a backup"
        }
        (Kind::OlderCode, Origin::Undo) => {
            "return the data too, from a version or backup that has it in the history"
        }
        (Kind::OlderCode, _) => {
            "keep the newer image, or return code and data together with an undo"
        }
        _ if goes_back => {
            "the older version is defined that way; change it afterwards, or select a later one"
        }
        (Kind::Opens, Origin::JobFile) => {
            "to keep it closed, set the tags and `host_network` as before"
        }
        (Kind::Opens, _) => {
            "to keep it closed, set `x-stead-login`, or the labels and ports as before"
        }
        (Kind::DetachesData, _) => {
            "to keep using the data, keep the earlier names and mounts, or copy it over"
        }
        (Kind::NewRights, _) => "continue only if you trust the image with that access",
    }
}

fn add_openings(found: &mut Findings, old: &Job, new: &Job, facts: &Facts) {
    let domains: Vec<Domain> =
        facts.requested_domains.iter().filter_map(|it| it.parse().ok()).collect();
    for opening in openings(old, new) {
        let (name, address) = (&opening.owner, &opening.address);
        let text = match &opening.lost {
            Some(check) if opening.is_widened => format!("admits more clients through its {check}"),
            Some(check) => format!("loses its {check}"),
            None if domains.iter().any(|it| it.host == *address) => continue,
            None => "becomes reachable without a login".to_owned(),
        };
        found.add(Kind::Opens, name, format!("`{name}` {text} at {address}"));
    }
    let public: Vec<PublicPort> =
        facts.requested_ports.iter().filter_map(|it| it.parse().ok()).collect();
    for group in &new.task_groups {
        let (name, former) = (&group.name, ports::group_in(old, new, group));
        for port in ports::of(group).filter(|it| ports::is_wider(former, it)) {
            let number = ports::number(port);
            let is_requested = |it: &PublicPort| {
                (it.first.into()..=it.last.into()).contains(&number)
                    && it.service.as_ref().is_none_or(|name| group.task(name).is_some())
            };
            let effect = match ports::reach(port) {
                Reach::Public if public.iter().any(is_requested) => continue,
                Reach::Public => "becomes public",
                _ => "becomes reachable from more private networks",
            };
            let shown = if number > 0 { number.to_string() } else { port.label.clone() };
            found.add(Kind::Opens, name, format!("port {shown} of `{name}` {effect}"));
        }
    }
}

fn older_code(old: &Job, service: Service<'_>, facts: &Facts) -> Option<String> {
    let former = service.find_in(old).filter(|_| !facts.returns_data)?;
    let change = if is_downgrade(former.image(), service.image()) {
        let [from, to] =
            [former, service].map(|it| it.image().split('@').next().unwrap_or_default());
        format!("is downgraded from {from} to {to}")
    } else {
        facts.older.get(&service.task.name).map(|_| "returns to an earlier version".to_owned())?
    };
    let [before, after] = [former, service].map(|it| data::reached(it.job, &it.task.name, facts));
    let kept = after
        .iter()
        .find(|new| before.iter().any(|it| it.starts_with(new) || new.starts_with(it)))?;
    Some(format!("{change}, so older code meets the newer data in {}", kept.display()))
}

/// Whether the image `to` has the repository of `from`, and a tag with a lower version.
pub fn is_downgrade(from: &str, to: &str) -> bool {
    /// A first number from here on is a year or a build, which has no order with a version.
    const MIN_YEAR: u64 = 1000;
    let numbers = |tag: &str| -> Option<Vec<u64>> {
        tag.trim_start_matches('v')
            .split('-')
            .next()?
            .split('.')
            .map(|it| it.parse().ok())
            .collect()
    };
    let Some((old, new)) = ImageName::parse(from).zip(ImageName::parse(to)) else { return false };
    // Unlike an update, an edit can also change the form of the tag, as from `17-alpine` to `16.4`.
    let is_lower = numbers(old.tag).zip(numbers(new.tag)).is_some_and(|(old, new)| {
        let common = old.len().min(new.len());
        (old[0] < MIN_YEAR) == (new[0] < MIN_YEAR) && new[..common] < old[..common]
    });
    repository(from) == repository(to) && (is_lower || version::is_newer(old.tag, new.tag))
}
