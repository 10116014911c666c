//! Reads the `check` blocks of a policy. Pure: no I/O, clock or randomness.

use stead_model::{Nanos, Timestamp};
use stead_sys::text::excerpt;

use super::block::{Block, parse_duration};
use super::query::{self, PrometheusQuery, Query};
use super::schedule::Schedule;
use crate::settings::{Settings, SourceKind};
use crate::strategy::{Change, Step, Strategy};
use crate::target::Target;

const MAX_QUERY_BYTES: usize = 4096;
const DEFAULT_WINDOW: Nanos = Nanos::from_secs(60);
const DEFAULT_TOLERANCE: f64 = 0.01;
const DEFAULT_TRIGGER: usize = 5;
const MAX_TRIGGER: usize = 10_000;

/// A query, and the strategy that turns its values into a count.
#[derive(Debug, Clone, PartialEq)]
pub struct Check {
    pub name: String,
    /// Empty if the check is in no group.
    pub group: String,
    /// The query as it is written.
    pub query_text: String,
    /// `None` if the strategy needs no values.
    pub query: Option<Query>,
    pub strategy: Strategy,
    pub on_error: OnError,
    pub schedule: Option<Schedule>,
}

impl Check {
    pub fn is_scheduled(&self, now: Timestamp) -> bool {
        self.schedule.as_ref().is_none_or(|schedule| schedule.contains(now))
    }
}

/// The effect of a failed query on the evaluation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OnError {
    /// The default: the other checks may raise the count, but not lower it.
    PreventDecrease,
    /// The other checks decide.
    Ignore,
    /// The count does not change.
    Fail,
}

impl OnError {
    /// Returns the value of `key`, or else `self`. As in nomad-autoscaler, an unknown value is
    /// ignored.
    pub(super) fn or_read(
        self,
        block: &mut Block<'_>,
        key: &str,
        warnings: &mut Vec<String>,
    ) -> Result<Self, String> {
        Ok(match block.text(key)?.as_deref() {
            None => self,
            Some("ignore") => Self::Ignore,
            Some("fail") => Self::Fail,
            Some(other) => {
                warnings.push(block.invalid(key, other, "`ignore` or `fail`; the key is ignored"));
                self
            }
        })
    }
}

/// The parts of a policy that its checks depend on.
#[derive(Debug)]
pub(super) struct CheckReader<'a> {
    pub settings: &'a Settings,
    pub target: &'a Target,
    pub on_error: OnError,
    pub warnings: &'a mut Vec<String>,
}

impl CheckReader<'_> {
    pub(super) fn read(&mut self, name: &str, mut block: Block<'_>) -> Result<Check, String> {
        let strategy = block.one_labelled("strategy")?;
        let (kind, mut options) = strategy.ok_or_else(|| block.missing("strategy"))?;
        let strategy = read_strategy(kind, &mut options)?;
        let (source, text) = (block.text("source")?, block.text("query")?.unwrap_or_default());
        let (window, offset) = (read_window(&mut block)?, block.duration("query_window_offset")?);
        let query = if matches!(strategy, Strategy::FixedValue(_)) {
            None
        } else {
            let source = source.unwrap_or_else(|| "nomad-apm".to_owned());
            let (expression, offset) = (text.trim().to_owned(), offset.unwrap_or_default());
            Some(self.query(&block, PrometheusQuery { source, expression, window, offset })?)
        };
        let has_one_value = matches!(&query, Some(Query::Prometheus(it)) if it.window.is_none());
        if has_one_value && strategy.needed_values() > 1 {
            return Err(options.error("an instant query needs `within_bounds_trigger = 1`"));
        }
        let check = Check {
            name: name.to_owned(),
            group: block.text("group")?.unwrap_or_default(),
            query_text: text.trim().to_owned(),
            query,
            strategy,
            on_error: self.on_error.or_read(&mut block, "on_error", self.warnings)?,
            schedule: Schedule::read(&mut block, self.warnings)?,
        };
        self.warnings.extend(block.unknown_keys().chain(options.unknown_keys()));
        Ok(check)
    }

    /// Interprets the query that is `written` for its source.
    fn query(&mut self, block: &Block<'_>, written: PrometheusQuery) -> Result<Query, String> {
        let text = &written.expression;
        if text.is_empty() {
            return Err(block.missing("query"));
        }
        if text.len() > MAX_QUERY_BYTES {
            return Err(block.invalid("query", text, "at most 4096 bytes"));
        }
        match self.settings.source(&written.source) {
            Some(SourceKind::Prometheus) => Ok(Query::Prometheus(written)),
            Some(SourceKind::Cluster) => {
                if written.offset > Nanos::ZERO {
                    self.warnings.push(block.error("`query_window_offset` needs Prometheus"));
                }
                let parsed = query::parse(text, self.target);
                parsed.map_err(|expected| block.invalid("query", text, expected))
            }
            None => Err(block.error(format_args!(
                "unknown source `{0}`; hint: use `nomad-apm`, or add `apm \"{0}\"` with the address \
                 of a Prometheus server to the `autoscaler` block of the servers",
                excerpt(&written.source)
            ))),
        }
    }
}

fn read_window(block: &mut Block<'_>) -> Result<Option<Nanos>, String> {
    let parse = |text: &str| match text {
        "instant" => Some(None),
        _ => parse_duration(text).map(|it| Some(if it.0 == 0 { DEFAULT_WINDOW } else { it })),
    };
    let window = block.parse("query_window", "a duration such as 5m, or `instant`", parse)?;
    Ok(window.unwrap_or(Some(DEFAULT_WINDOW)))
}

fn read_strategy(kind: &str, block: &mut Block<'_>) -> Result<Strategy, String> {
    match kind {
        "target-value" => {
            let expected = "a number of 0 or more, such as 70 or 0.5";
            let parse =
                |text: &str| text.parse::<f64>().ok().filter(|n| n.is_finite() && *n >= 0.0);
            let target = block.parse("target", expected, parse)?;
            let target = target.ok_or_else(|| block.missing("target"))?;
            let tolerance = block.parse("threshold", expected, parse)?.unwrap_or(DEFAULT_TOLERANCE);
            Ok(Strategy::TargetValue { target, tolerance, step: read_step(block)? })
        }
        "threshold" => read_threshold(block),
        "pass-through" => Ok(Strategy::PassThrough(read_step(block)?)),
        "fixed-value" => {
            block.count("value")?.map(Strategy::FixedValue).ok_or_else(|| block.missing("value"))
        }
        _ => Err(block.error(
            "unknown strategy: expected `target-value`, `threshold`, `pass-through` or \
             `fixed-value`",
        )),
    }
}

fn read_step(block: &mut Block<'_>) -> Result<Step, String> {
    Ok(Step { up: block.count("max_scale_up")?, down: block.count("max_scale_down")? })
}

fn read_threshold(block: &mut Block<'_>) -> Result<Strategy, String> {
    let (lower, upper) = (block.number("lower_bound")?, block.number("upper_bound")?);
    match (lower, upper) {
        (None, None) => return Err(block.error("`lower_bound` or `upper_bound` is required")),
        (Some(lower), Some(upper)) if lower >= upper => {
            return Err(block.error("`lower_bound` must be less than `upper_bound`"));
        }
        _ => {}
    }
    let delta = block.parse("delta", "a whole number such as 1 or -1", |it| it.parse().ok())?;
    let change = match (delta, block.number("percentage")?, block.count("value")?) {
        (Some(delta), None, None) => Change::Delta(delta),
        (None, Some(percentage), None) => Change::Percentage(percentage),
        (None, None, Some(value)) => Change::Value(value),
        _ => return Err(block.error("expected exactly one of `delta`, `percentage` and `value`")),
    };
    let parse = |text: &str| text.parse::<usize>().ok().filter(|it| (1..=MAX_TRIGGER).contains(it));
    let trigger = block.parse("within_bounds_trigger", "a whole number from 1 to 10000", parse)?;
    Ok(Strategy::Threshold { lower, upper, trigger: trigger.unwrap_or(DEFAULT_TRIGGER), change })
}
