//! Progress display for pulls and loads: bars on a terminal, otherwise one line per layer.

use std::collections::BTreeMap;

use indicatif::{MultiProgress, ProgressBar, ProgressDrawTarget, ProgressStyle};
use stead_view::{ImageEvent, LayerProgress};

use super::short;
use crate::{format, output};

const BYTES_TEMPLATE: &str =
    "{prefix}  [{bar:30}]  {binary_bytes}/{binary_total_bytes}  {binary_bytes_per_sec}";
/// Bar template for a transfer of unknown length.
const UNKNOWN_LENGTH_TEMPLATE: &str = "{prefix}  {binary_bytes}  {binary_bytes_per_sec}";
const LAYERS_TEMPLATE: &str = "{prefix}  [{bar:30}]  {pos}/{len} layers";

/// Progress output mode.
#[derive(Debug)]
pub(crate) enum Display {
    Bars(Bars),
    Lines,
    Quiet,
}

/// An overall bar, and one bar per layer in progress.
#[derive(Debug)]
pub(crate) struct Bars {
    screen: MultiProgress,
    all: Option<ProgressBar>,
    layers: BTreeMap<String, ProgressBar>,
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template)
        .unwrap_or_else(|_| ProgressStyle::default_bar())
        .progress_chars("=> ")
}

impl Display {
    pub(crate) fn new(quiet: bool) -> Self {
        if quiet {
            Self::Quiet
        } else if output::is_error_terminal() {
            let screen = MultiProgress::with_draw_target(ProgressDrawTarget::stderr());
            Self::Bars(Bars { screen, all: None, layers: BTreeMap::new() })
        } else {
            Self::Lines
        }
    }

    /// Returns a bar for uploading an archive of `length` bytes. It is hidden unless stderr is a
    /// terminal.
    pub(super) fn upload_bar(&mut self, length: Option<u64>) -> ProgressBar {
        let Self::Bars(bars) = self else { return ProgressBar::hidden() };
        let bar = bars.bar(length).with_prefix("archive     ");
        bars.layers.insert(String::new(), bar.clone());
        bar
    }

    /// Displays a progress event.
    pub(super) fn show(&mut self, event: &ImageEvent) {
        match self {
            Self::Bars(bars) => bars.show(event),
            Self::Lines => event.layer.iter().for_each(line),
            Self::Quiet => {}
        }
    }

    /// Clears the bars from the terminal.
    pub(super) fn clear(&mut self) {
        if let Self::Bars(bars) = self {
            // This only fails if the terminal is gone.
            bars.screen.clear().unwrap_or_default();
            bars.layers.clear();
        }
    }
}

impl Bars {
    fn bar(&self, length: Option<u64>) -> ProgressBar {
        let bar = self.screen.add(ProgressBar::new(length.unwrap_or(0)));
        bar.set_style(style(if length.is_some() {
            BYTES_TEMPLATE
        } else {
            UNKNOWN_LENGTH_TEMPLATE
        }));
        bar
    }

    fn show(&mut self, event: &ImageEvent) {
        if let Some(count) = event.layers {
            // The upload, if any, has finished.
            self.layers.clear();
            let all = self.screen.insert(0, ProgressBar::new(count)).with_prefix("image       ");
            all.set_style(style(LAYERS_TEMPLATE));
            all.tick();
            if let Some(before) = self.all.replace(all) {
                before.finish_and_clear();
            }
        }
        let Some(layer) = &event.layer else { return };
        let id = layer.id.as_str();
        if layer.stage == "pulling" {
            if !self.layers.contains_key(id) {
                let bar = self.bar(layer.total).with_prefix(short(id).to_owned());
                self.layers.insert(id.to_owned(), bar);
            }
            if let Some(bar) = self.layers.get(id) {
                bar.set_position(layer.bytes);
            }
            return;
        }
        if let Some(bar) = self.layers.remove(id) {
            bar.finish_and_clear();
        }
        if let Some(all) = &self.all {
            all.inc(1);
        }
    }
}

/// Prints a line for a layer that was downloaded or already present.
fn line(layer: &LayerProgress) {
    let id = short(&layer.id);
    match layer.stage.as_str() {
        "present" => output::note(format!("layer {id}: already present")),
        "done" => output::note(format!("layer {id}: {}", format::bytes(layer.bytes))),
        _ => {}
    }
}
