//! A page: its place in the navigation, its header and its body.

use std::time::Duration;

use axum::http::StatusCode;
use maud::{Markup, html};
use stead_model::acl::{Capability, Level, Permission};
use stead_model::reason::Refusal;

use super::{Icon, empty, format, link_button};
use crate::context::Context;
use crate::error::UiError;
use crate::link;

/// Time after which a page is rendered again although no response changed.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(15);
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// An entry of the navigation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Section {
    pub(crate) label: &'static str,
    pub(crate) url: &'static str,
    pub(crate) icon: Icon,
    /// The key that opens the section after `g`.
    pub(crate) key: char,
}

impl Section {
    pub(crate) const OVERVIEW: Self = Self::new("Overview", "/ui/", Icon::OVERVIEW, 'o');
    pub(crate) const JOBS: Self = Self::new("Apps", "/ui/jobs", Icon::JOBS, 'j');
    pub(crate) const SERVICES: Self = Self::new("Services", "/ui/services", Icon::SERVICES, 's');
    pub(crate) const INGRESS: Self = Self::new("Ingress", "/ui/ingress", Icon::INGRESS, 'e');
    pub(crate) const VOLUMES: Self = Self::new("Volumes", "/ui/volumes", Icon::VOLUMES, 'u');
    pub(crate) const IMAGES: Self = Self::new("Images", "/ui/images", Icon::IMAGES, 'i');
    pub(crate) const VARIABLES: Self = Self::new("Variables", "/ui/variables", Icon::KEY, 'v');
    pub(crate) const SCALING: Self = Self::new("Scaling", "/ui/scaling", Icon::SCALE, 'c');
    pub(crate) const BACKUPS: Self = Self::new("Backups", "/ui/backups", Icon::BACKUPS, 'b');
    pub(crate) const UPDATES: Self = Self::new("Updates", "/ui/updates", Icon::UPDATES, 'p');
    pub(crate) const ALERTS: Self = Self::new("Alerts", "/ui/alerts", Icon::BELL, 'l');
    pub(crate) const NODES: Self = Self::new("Nodes", "/ui/nodes", Icon::NODES, 'n');
    pub(crate) const SERVERS: Self = Self::new("Servers", "/ui/servers", Icon::SERVERS, 'r');
    pub(crate) const ACCESS: Self = Self::new("Access", "/ui/access", Icon::SHIELD, 'a');
    pub(crate) const DOCTOR: Self = Self::new("Doctor", "/ui/doctor", Icon::DOCTOR, 'd');
    pub(crate) const CATALOG: Self = Self::new("Catalog", "/ui/catalog", Icon::CATALOG, 'k');
    pub(crate) const GIT: Self = Self::new("Git", "/ui/git", Icon::GIT, 't');
    pub(crate) const PEOPLE: Self = Self::new("People", "/ui/people", Icon::PEOPLE, 'm');
    pub(crate) const AUDIT: Self = Self::new("Audit", "/ui/audit", Icon::LOGS, 'h');
    pub(crate) const TRASH: Self = Self::new("Trash", "/ui/volumes/trash", Icon::TRASH, 'x');

    /// The group that is collapsed unless it has the current page.
    pub(super) const ADVANCED: &'static str = "Advanced";
    /// The navigation, by group.
    pub(crate) const GROUPS: [(&'static str, &'static [Self]); 4] = [
        ("", &[Self::OVERVIEW, Self::JOBS, Self::CATALOG, Self::GIT]),
        ("Maintenance", &[Self::BACKUPS, Self::UPDATES, Self::ALERTS, Self::TRASH]),
        ("Cluster", &[Self::NODES, Self::PEOPLE, Self::AUDIT, Self::DOCTOR]),
        (
            Self::ADVANCED,
            &[
                Self::SERVICES,
                Self::INGRESS,
                Self::VOLUMES,
                Self::IMAGES,
                Self::VARIABLES,
                Self::SCALING,
                Self::SERVERS,
                Self::ACCESS,
            ],
        ),
    ];

    /// Whether the navigation lists the section for the caller.
    pub(crate) fn is_offered(&self, cx: &Context) -> bool {
        let is_in = |sections: &[Self]| sections.contains(self);
        cx.allows(if is_in(&[Self::PEOPLE, Self::AUDIT, Self::DOCTOR, Self::ACCESS]) {
            Permission::Management
        } else if is_in(&[Self::BACKUPS, Self::ALERTS, Self::TRASH]) {
            Permission::Operator(Level::Read)
        } else if is_in(&[Self::NODES, Self::IMAGES, Self::SERVERS]) {
            Permission::Node(Level::Read)
        } else if *self == Self::VARIABLES {
            Permission::SomeVariable
        } else if is_in(&[Self::OVERVIEW, Self::JOBS, Self::VOLUMES]) {
            return true;
        } else {
            Permission::Somewhere(&[Capability::ReadJob])
        })
    }

    const fn new(label: &'static str, url: &'static str, icon: Icon, key: char) -> Self {
        Self { label, url, icon, key }
    }
}

/// A link below the page's title.
#[derive(Debug, Clone)]
pub(crate) struct Tab {
    pub(crate) label: &'static str,
    pub(crate) url: String,
}

impl Tab {
    pub(crate) fn new(label: &'static str, url: impl Into<String>) -> Self {
        Self { label, url: url.into() }
    }
}

/// A rendered page, without the surrounding document.
#[derive(Debug)]
pub(crate) struct Page {
    pub(super) status: StatusCode,
    pub(super) section: Option<Section>,
    pub(super) title: String,
    /// Labels and URLs of the pages above this one.
    pub(super) crumbs: Vec<(String, String)>,
    pub(super) badges: Markup,
    pub(super) subtitle: Markup,
    pub(super) actions: Markup,
    pub(super) tabs: Vec<Tab>,
    pub(super) current_tab: &'static str,
    pub(super) body: Markup,
    pub(super) frame: Frame,
    /// `None` if the page has no live updates.
    pub(super) interval: Option<Duration>,
}

/// The surroundings of a page's body.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Frame {
    Standard,
    /// The body fills the window, and scrolls by itself.
    Full,
    /// No header.
    Headless,
    /// No navigation and no header.
    Bare,
}

impl Page {
    /// Returns an empty page with live updates.
    pub(crate) fn new(section: Section, title: impl Into<String>) -> Self {
        Self { section: Some(section), ..Self::framed(Frame::Standard, title) }
    }

    /// Returns a page without navigation or live updates. Its body must contain the `h1`.
    pub(crate) fn bare(title: impl Into<String>) -> Self {
        Self::framed(Frame::Bare, title).fixed()
    }

    fn framed(frame: Frame, title: impl Into<String>) -> Self {
        Self {
            status: StatusCode::OK,
            section: None,
            title: title.into(),
            crumbs: Vec::new(),
            badges: Markup::default(),
            subtitle: Markup::default(),
            actions: Markup::default(),
            tabs: Vec::new(),
            current_tab: "",
            body: Markup::default(),
            frame,
            interval: Some(DEFAULT_INTERVAL),
        }
    }

    /// Returns the page for an error. It turns into the real page when the cause is gone.
    pub(crate) fn error(cx: &Context, error: &UiError) -> Self {
        let error = &error.shown(cx.role());
        let (icon, title) = match error {
            error if error.is_denied() => (Icon::LOCK, "Your role does not allow this"),
            error if error.is_not_found() => (Icon::SEARCH, "Not found"),
            error if error.status.is_server_error() => {
                (Icon::ALERT, "This page cannot be shown right now")
            }
            _ => (Icon::ALERT, "Invalid request"),
        };
        let details = html! {
            p.prewrap { (format::capitalize(&error.message)) }
            @if let Some(hint) = &error.hint { p.prewrap { (format::capitalize(hint)) } }
            @if error.status.is_server_error() { p { "The page retries by itself." } }
            .buttons {
                (link_button(Icon::OVERVIEW, "Go to the overview", "/ui/"))
                @if error.refusal() == Some(Refusal::NoLeader) {
                    (link_button(Icon::SERVERS, "Check the servers", Section::SERVERS.url))
                }
                @if error.is_denied() {
                    (link_button(Icon::KEY, "Log in as someone else", &link::login(&cx.url_with(&[]))))
                }
            }
        };
        let page = Self::framed(Frame::Headless, title).body(empty(icon, title, &details));
        let interval =
            if error.status.is_server_error() { RETRY_INTERVAL } else { DEFAULT_INTERVAL };
        Self { status: error.status, ..page.refresh(interval) }
    }

    /// Adds a page above this one. The section is the first, and is added automatically.
    pub(crate) fn crumb(mut self, label: impl Into<String>, url: impl Into<String>) -> Self {
        self.crumbs.push((label.into(), url.into()));
        self
    }

    /// Sets the badges next to the title.
    pub(crate) fn badges(self, badges: Markup) -> Self {
        Self { badges, ..self }
    }

    /// Sets the line below the title. Its `span` children are separated by dots.
    pub(crate) fn subtitle(self, subtitle: Markup) -> Self {
        Self { subtitle, ..self }
    }

    /// Sets the buttons in the header.
    pub(crate) fn actions(self, actions: Markup) -> Self {
        Self { actions, ..self }
    }

    /// Sets the tabs. `current` is the label of the selected one.
    pub(crate) fn tabs(self, tabs: Vec<Tab>, current: &'static str) -> Self {
        Self { tabs, current_tab: current, ..self }
    }

    /// Sets the body. Its top-level elements are stacked with even spacing.
    pub(crate) fn body(self, body: Markup) -> Self {
        Self { body, ..self }
    }

    /// Makes the body fill the window. Its child with the class `fill` takes the free height.
    pub(crate) fn full_height(self) -> Self {
        Self { frame: Frame::Full, ..self }
    }

    /// Renders the page at least this often, for data without blocking queries.
    pub(crate) fn refresh(self, interval: Duration) -> Self {
        Self { interval: Some(interval.min(DEFAULT_INTERVAL)), ..self }
    }

    /// Disables live updates, for a page that is mostly a form.
    pub(crate) fn fixed(self) -> Self {
        Self { interval: None, ..self }
    }

    pub(crate) fn interval(&self) -> Duration {
        self.interval.unwrap_or(DEFAULT_INTERVAL)
    }
}
