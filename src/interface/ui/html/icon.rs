//! Line icons on a grid of 24 units.

use maud::{Markup, Render, html};

/// An icon, as the path data of its strokes. It is decorative: put a label next to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Icon(&'static str);

impl Icon {
    pub(crate) const ALERT: Self = Self("M12 4 2.8 19.5h18.4zM12 10v4.5M12 17v.1");
    pub(crate) const ARROW_DOWN: Self = Self("M12 5v14m-5.5-5.5L12 19l5.5-5.5");
    pub(crate) const ARROW_UP: Self = Self("M12 19V5m-5.5 5.5L12 5l5.5 5.5");
    pub(crate) const BACKUPS: Self = Self("M3.5 4.5h17v4.5h-17zM5 9v10.5h14V9M10 13h4");
    pub(crate) const BELL: Self = Self("M4.5 17h15L18 14.5V10a6 6 0 0 0-12 0v4.5zM10 20.2h4");
    pub(crate) const CATALOG: Self =
        Self("M4 4h6.5v6.5H4zM13.5 4H20v6.5h-6.5zM4 13.5h6.5V20H4zM17 13.5v7M13.5 17h7");
    pub(crate) const CHECK: Self = Self("m5 12.5 4.5 4.5L19 7.5");
    pub(crate) const CLOCK: Self =
        Self("M12 3.5a8.5 8.5 0 1 0 0 17 8.5 8.5 0 0 0 0-17M12 7.5V12l3 2");
    pub(crate) const CLOSE: Self = Self("m6.5 6.5 11 11m0-11-11 11");
    pub(crate) const COPY: Self = Self("M9 9h11v11H9zM15 5.5V4H4v11h1.5");
    pub(crate) const DOCTOR: Self = Self("M3 12h4l2.5-6.5 5 13L17 12h4");
    pub(crate) const DOWNLOAD: Self = Self("M12 4v11m-4.5-4.5L12 15l4.5-4.5M5 19.5h14");
    pub(crate) const EDIT: Self = Self("m4.5 19.5 1-4.5L16 4.5 19.5 8 9 18.5zM13.5 7l3.5 3.5");
    pub(crate) const EXTERNAL: Self = Self("M8 16 17 7M9.5 7H17v7.5");
    pub(crate) const EYE: Self = Self(
        "M2.5 12Q6 6 12 6t9.5 6Q18 18 12 18t-9.5-6M12 9.5a2.5 2.5 0 1 0 0 5 2.5 2.5 0 0 0 0-5",
    );
    pub(crate) const FILE: Self = Self("M6 3.5h8l4.5 4.5v12.5H6zM13.5 3.5v5h5");
    pub(crate) const FOLDER: Self = Self("M3.5 5.5h6l2 2.5h9v11h-17z");
    pub(crate) const GIT: Self =
        Self("M7 3.5v12a2.5 2.5 0 1 0 .1 0M17 9.5a2.5 2.5 0 1 0-.1 0q0 4-9.9 4.5");
    pub(crate) const IMAGES: Self =
        Self("m12 4 9 4.5-9 4.5-9-4.5zM3 12.5l9 4.5 9-4.5M3 16.5l9 4.5 9-4.5");
    pub(crate) const INFO: Self =
        Self("M12 3.5a8.5 8.5 0 1 0 0 17 8.5 8.5 0 0 0 0-17M12 11v5M12 8v.1");
    pub(crate) const INGRESS: Self = Self("M3 12h7m0 0 5-6.5h6M10 12h11m-11 0 5 6.5h6");
    pub(crate) const JOBS: Self = Self("m12 3 8 4.5v9L12 21l-8-4.5v-9zM4 7.5l8 4.5 8-4.5M12 12v9");
    pub(crate) const KEY: Self =
        Self("M8 11.5a4 4 0 1 0 0 8 4 4 0 0 0 0-8M11 12.5l8.5-8.5M16.5 7l3 3");
    pub(crate) const LOCK: Self = Self("M5.5 10.5h13v9.5h-13zM8.5 10.5v-3a3.5 3.5 0 0 1 7 0v3");
    pub(crate) const LOGOUT: Self = Self("M10 4.5H5v15h5M10 12h10m-3.5-3.5L20 12l-3.5 3.5");
    pub(crate) const LOGS: Self = Self("M4.5 6h15M4.5 10h10M4.5 14h15M4.5 18h7");
    pub(crate) const MENU: Self = Self("M4 7h16M4 12h16M4 17h16");
    pub(crate) const NODES: Self = Self("M4 4.5h16v6H4zM4 13.5h16v6H4zM7.5 7.5h.1M7.5 16.5h.1");
    pub(crate) const OVERVIEW: Self = Self("M4 4h7v9H4zM14 4h6v5h-6zM14 12h6v8h-6zM4 16h7v4H4z");
    pub(crate) const PEOPLE: Self = Self("M12 4a3.5 3.5 0 1 0 .1 0M5 20c0-7.5 14-7.5 14 0");
    pub(crate) const PLAY: Self = Self("M7.5 5v14L19 12z");
    pub(crate) const PLUS: Self = Self("M12 5v14M5 12h14");
    pub(crate) const RESTART: Self = Self("M19 8.5A7.8 7.8 0 1 0 19.7 13M19.5 4v5h-5");
    pub(crate) const REVERT: Self = Self("M4.5 9.5h10a4.75 4.75 0 0 1 0 9.5H9M8.5 5.5l-4 4 4 4");
    pub(crate) const SCALE: Self =
        Self("M8 19V5M4.5 8.5 8 5l3.5 3.5M16 5v14m-3.5-3.5L16 19l3.5-3.5");
    pub(crate) const SEARCH: Self =
        Self("M10.5 4a6.5 6.5 0 1 0 0 13 6.5 6.5 0 0 0 0-13M15.3 15.3 20 20");
    pub(crate) const SERVERS: Self =
        Self("M9.5 3.5h5v5h-5zM3 15.5h5v5H3zM16 15.5h5v5h-5zM10.5 8.5l-4 7M13.5 8.5l4 7M8 18h8");
    pub(crate) const SERVICES: Self = Self(
        "M12 3.5a8.5 8.5 0 1 0 0 17 8.5 8.5 0 0 0 0-17M3.5 12h17M12 3.5q-7 8.5 0 17 7-8.5 0-17",
    );
    pub(crate) const SHIELD: Self = Self("M12 3.5 5 6v6q0 6 7 8.5Q19 18 19 12V6z");
    pub(crate) const STOP: Self = Self("M6.5 6.5h11v11h-11z");
    pub(crate) const TERMINAL: Self = Self("m5 7 5 5-5 5M12.5 17.5H19");
    pub(crate) const THEME: Self = Self("M19.5 14.5A8 8 0 1 1 9.5 4.5a7.5 7.5 0 0 0 10 10");
    pub(crate) const TRASH: Self = Self("M4.5 7h15M9.5 7V4.5h5V7M6.5 7l1 13h9l1-13");
    pub(crate) const UPDATES: Self =
        Self("M12 3.5a8.5 8.5 0 1 0 0 17 8.5 8.5 0 0 0 0-17M12 16V8.5M8.5 11.5 12 8l3.5 3.5");
    pub(crate) const VOLUMES: Self =
        Self("M5 6.5c0-4 14-4 14 0s-14 4-14 0v11c0 4 14 4 14 0v-11M5 12c0 4 14 4 14 0");
}

impl Render for Icon {
    fn render(&self) -> Markup {
        html! { svg.icon viewBox="0 0 24 24" aria-hidden="true" { path d=(self.0) {} } }
    }
}
