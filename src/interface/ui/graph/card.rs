//! The markup of graphs. The SVG is stretched to its box, so all text is HTML around it.
//! `assets/js/graph.js` adds the read-out.

use maud::{Markup, html};

use super::Range;
use super::chart::{Chart, Charts, Line};
use super::path::{self, Shape};
use super::scale::{Axis, Period, Unit};
use crate::html::format;

const MAX_LABEL_CHARS: usize = 40;
/// Width of the box in which a time label is centred, in pixels.
const TIME_LABEL_WIDTH: i32 = 80;
/// A smaller change of the used disk space is not mentioned, in bytes.
const MIN_SPACE_CHANGE: f64 = 10.0 * 1_048_576.0;

pub(super) fn cards(charts: &Charts, range: &Range) -> Markup {
    let card = |chart, aside: &Markup| card(chart, charts.period, range, aside);
    let none = Markup::default();
    html! {
        .graphs {
            @if !charts.is_brief || charts.cpu.unit == Unit::Percent { (card(&charts.cpu, &none)) }
            (card(&charts.memory, &none))
            @if !charts.is_brief {
                (card(&charts.disk, &space(&charts.space)))
                (card(&charts.network, &none))
            }
        }
    }
}

fn card(chart: &Chart, period: Period, range: &Range, aside: &Markup) -> Markup {
    let id = format!("usage-{}", chart.title.to_ascii_lowercase());
    let [latest, peak] =
        [chart.total.latest, chart.total.peak].map(|value| Some(chart.unit.format(value?)));
    let has_points = chart.drawn().next().is_some();
    let axis = chart.axis();
    html! {
        .card.graph id=(id) {
            header {
                div {
                    h3 { (chart.title) }
                    p.graph-value {
                        @if let Some(latest) = &latest { strong { (latest) } } @else { strong.muted { "–" } }
                        " " (chart.detail)
                    }
                }
                @if let Some(peak) = &peak { p.graph-peak { "Peak " b { (peak) } } }
            }
            @if has_points {
                @let now = latest.as_deref().unwrap_or("not measured");
                @let peak = peak.as_deref().unwrap_or_default();
                .graph-frame {
                    .graph-axis aria-hidden="true" {
                        @for tick in axis.ticks() {
                            span { @if tick > 0.0 { (chart.unit.format(tick)) } @else { "0" } }
                        }
                    }
                    .graph-plot data-widget="graph" tabindex="0" role="group"
                        aria-label={ (chart.title) " in " (range.words) ": now " (now) ", peak " (peak) ". The arrow keys read out values." }
                        data-start=(period.start) data-step=(period.step) data-count=(period.count) {
                        (plot(&id, chart, axis, period))
                        .graph-cursor data-keep {}
                    }
                    (times(period))
                }
                (legend(chart, axis, aside))
            } @else {
                p.graph-blank { @if chart.note.is_empty() { "Nothing was measured yet." } @else { (chart.note) } }
            }
        }
    }
}

fn label(line: &Line) -> String {
    format::truncate(&line.label, MAX_LABEL_CHARS)
}

fn drawn_limit(line: &Line, axis: Axis) -> Option<f64> {
    line.limit.filter(|limit| *limit <= axis.top())
}

fn plot(id: &str, chart: &Chart, axis: Axis, period: Period) -> Markup {
    let rule =
        |value: f64| format!("M0 {}h{}", path::y(value, axis.top()), path::width(period.count));
    let text =
        |point: &Option<f64>| point.map(|value| chart.unit.format(value)).unwrap_or_default();
    html! {
        svg viewBox=(path::view_box(period.count)) preserveAspectRatio="none" aria-hidden="true" {
            path.graph-grid d=(axis.ticks().map(rule).collect::<String>()) {}
            @for (colour, line) in chart.drawn() {
                @let points = line.points.get(..period.count).unwrap_or(&line.points);
                @let shape = Shape::new(points, axis.top());
                g class={ "series-" (colour) } data-label=(label(line))
                    data-values=(points.iter().map(text).collect::<Vec<_>>().join("|")) {
                    linearGradient id={ (id) "-" (colour) } x2="0" y2="1" { stop {} stop offset="1" {} }
                    path d=(shape.area) fill={ "url(#" (id) "-" (colour) ")" } {}
                    @if let Some(limit) = drawn_limit(line, axis) {
                        // A limit that several lines have is not in the colour of one of them.
                        @let is_shared = chart.drawn().filter(|(_, other)| other.limit == line.limit).count() > 1;
                        path.graph-limit.shared[is_shared] d=(rule(limit)) {}
                    }
                    path.graph-line d=(shape.line) {}
                }
            }
        }
    }
}

/// Places the time labels. SVG attributes take percentages, which HTML could only get from a style.
fn times(period: Period) -> Markup {
    html! {
        svg.graph-times aria-hidden="true" {
            g transform={ "translate(" (-TIME_LABEL_WIDTH / 2) ")" } {
                @for (time, position) in period.ticks() {
                    foreignObject x={ (position / 10) "." (position % 10) "%" } width=(TIME_LABEL_WIDTH) height="100%" {
                        (format::clock(time.saturating_mul(super::NANOS_PER_SEC)))
                    }
                }
            }
        }
    }
}

fn legend(chart: &Chart, axis: Axis, aside: &Markup) -> Markup {
    let has_several = chart.drawn().count() > 1;
    let has_limit = chart.drawn().any(|(_, line)| drawn_limit(line, axis).is_some());
    html! {
        ul.graph-legend {
            @for (colour, line) in chart.drawn() {
                li class={ "series-" (colour) } {
                    span.truncate { (label(line)) }
                    @if let Some(latest) = line.latest.filter(|_| has_several) { b { (chart.unit.format(latest)) } }
                }
            }
            @if has_limit { li.graph-limit { (chart.limit_label) } }
            @if !chart.note.is_empty() { li { (chart.note) } }
            (aside)
        }
    }
}

/// Returns a legend entry with the used space of a node's disk, and its change during the period.
fn space(space: &Line) -> Markup {
    let Some(used) = space.latest else { return Markup::default() };
    let change = used - space.points.iter().flatten().next().unwrap_or(&used);
    html! {
        li.graph-aside {
            b { (Unit::Bytes.format(used)) } " stored"
            @if change.abs() >= MIN_SPACE_CHANGE {
                @if change > 0.0 { ", up " } @else { ", down " }
                (Unit::Bytes.format(change.abs()))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_task_name_stays_text() {
        let series = json!({ "Task": "\"><img src=x>", "Memory": [1_048_576, null, 2_097_152] });
        let history = json!({ "Start": 60, "Step": 30, "Series": [series] });
        let charts = Charts::new(&[serde_json::from_value(history).unwrap()], false).unwrap();
        let html = cards(&charts, &super::super::RANGES[0]).into_string();
        assert!(html.contains("data-values=\"1 MiB||2 MiB\""), "{html}");
        assert!(html.contains("&quot;&gt;&lt;img") && !html.contains("<img"), "{html}");
    }
}
