//! Reads the `DeviceStats` list of a node or a task.
//!
//! Pure: no I/O, clock or randomness.

use serde::Deserialize;
use serde_json::Value;

/// Returns the statistics of one instance, or null.
pub fn stats_of<'a>(stats: &'a Value, id: &str) -> &'a Value {
    let groups = stats.as_array().into_iter().flatten();
    groups
        .map(|group| &group["InstanceStats"][id])
        .find(|found| !found.is_null())
        .unwrap_or(&Value::Null)
}

/// Formats one statistic, as in `512 / 8192 MiB`. Returns `None` if it has no value.
pub fn stat_text(value: &Value) -> Option<String> {
    stead_sys::json::from_ref::<Stat>(value).ok()?.text()
}

/// One statistic of a device.
#[derive(Debug, Default, Deserialize)]
#[non_exhaustive]
pub struct Stat {
    #[serde(rename = "IntNumeratorVal")]
    pub used: Option<i64>,
    #[serde(rename = "IntDenominatorVal")]
    pub total: Option<i64>,
    #[serde(rename = "Unit")]
    unit: Option<String>,
}

impl Stat {
    /// Returns the summary of an instance, and its named statistics in the order of the response.
    pub fn of_instance<'a>(stats: &'a Value, id: &str) -> (Self, Vec<(&'a str, Self)>) {
        let (own, read) =
            (stats_of(stats, id), |it| stead_sys::json::from_ref::<Self>(it).unwrap_or_default());
        let named = own["Stats"]["Attributes"].as_object().into_iter().flatten();
        (read(&own["Summary"]), named.map(|(name, it)| (name.as_str(), read(it))).collect())
    }

    /// See [`stat_text`].
    pub fn text(&self) -> Option<String> {
        let total = self.total.map(|total| format!(" / {total}")).unwrap_or_default();
        Some(format!("{}{total} {}", self.used?, self.unit.as_deref().unwrap_or_default()))
    }
}
