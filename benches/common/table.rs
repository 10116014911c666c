//! Prints benchmark results as Markdown tables and compares them with budgets.

use std::sync::OnceLock;

/// Formats a figure as `12.3` or `1234`, or a dash if it was not measured.
pub(crate) fn show(figure: Option<f64>) -> String {
    match figure {
        Some(figure) if figure >= 100.0 => format!("{figure:.0}"),
        Some(figure) if figure >= 10.0 => format!("{figure:.1}"),
        Some(figure) => format!("{figure:.2}"),
        None => "–".to_owned(),
    }
}

/// Formats `≤ 60 ok` or `≤ 60 **over**`. `sign` gives the direction of the budget.
pub(crate) fn check_budget(sign: char, limit: f64, figure: Option<f64>) -> String {
    let word = match figure {
        None => "not measured",
        Some(figure) if (sign == '≤' && figure <= limit) || (sign == '≥' && figure >= limit) => {
            "ok"
        }
        Some(_) => "**over**",
    };
    format!("{sign} {limit} {word}")
}

/// Prints a table header.
pub(crate) fn head(columns: &[&str]) {
    println!("| {} |", columns.join(" | "));
    println!("|{}", " --- |".repeat(columns.len()));
}

pub(crate) fn row(cells: &[String]) {
    println!("| {} |", cells.join(" | "));
}

/// Prints the load average, since on a busy host ratios are more reliable than absolute figures.
/// Later calls also print the steal time since the first, which the load average does not show.
/// With 25% steal, `api` drops to a fifth of its usual results.
pub(crate) fn load(when: &str) {
    static FIRST: OnceLock<(f64, f64)> = OnceLock::new();
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let words: Vec<&str> = text.split(' ').take(3).collect();
    let cores = std::thread::available_parallelism().map_or(0, usize::from);
    let (stolen, all) = ticks();
    let first = FIRST.get_or_init(|| (stolen, all));
    let share = (all > first.1).then(|| 100.0 * (stolen - first.0) / (all - first.1));
    let share = share.map(|share| format!("; {share:.0} % steal time"));
    println!("load {when}: {} on {cores} cores{}", words.join(" "), share.unwrap_or_default());
}

/// Returns the steal time and total time of all CPUs (proc(5), the first eight fields of
/// `/proc/stat`).
fn ticks() -> (f64, f64) {
    let text = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    let figures = text.split_whitespace().skip(1).take(8);
    let figures: Vec<f64> = figures.filter_map(|figure| figure.parse().ok()).collect();
    (figures.last().copied().unwrap_or_default(), figures.iter().sum())
}
