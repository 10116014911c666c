//! Queries a Prometheus server through its HTTP API. No error contains the address or a credential.

use std::collections::BTreeMap;

use reqwest::{Client, StatusCode};
use serde_json::Value;
use stead_api::decode::{from_slice, from_value};
use stead_config::autoscaler::PrometheusConfig;
use stead_model::{Nanos, Timestamp};
use stead_sys::error;
use stead_sys::http_client::{ApiTls, HttpClientConfig};
use stead_sys::text::escape_controls;
use tokio::sync::OnceCell;
use url::Url;

use crate::policy::PrometheusQuery;

stead_api_client::views! { "camelCase"
    struct Response { error: Option<String>, data: Data }
    /// The shape of `result` depends on its type.
    struct Data { result_type: String, result: Option<Vec<Value>> }
    /// A point is the array of a time and a number in a string.
    struct Series { value: Value, values: Vec<Value> }
}

const MAX_RESPONSE_BYTES: usize = 4 << 20;
const MAX_ERROR_CHARS: usize = 300;
/// Prometheus refuses a range with more than 11,000 points.
const MAX_POINTS: i64 = 10_000;
const SECOND: i64 = Nanos::from_secs(1).0;

/// The client of one `apm` block. It connects on first use.
pub struct Prometheus {
    config: PrometheusConfig,
    client: OnceCell<Client>,
}

stead_sys::redacted_debug!(Prometheus);

impl Prometheus {
    /// Reads the `config` of an `apm` block. The error is a key and the reason.
    pub fn new(config: &BTreeMap<String, String>) -> Result<Self, (String, &'static str)> {
        Ok(Self { config: PrometheusConfig::new(config)?, client: OnceCell::new() })
    }

    /// Returns the finite values of the query's only series, oldest first. The caller sets the
    /// timeout.
    pub async fn query(&self, query: &PrometheusQuery, now: Timestamp) -> Result<Vec<f64>, String> {
        let unreachable = |cause: reqwest::Error| {
            format!("failed to reach Prometheus: {}", error::chain(&cause.without_url()))
        };
        let client = self.client.get_or_try_init(|| self.connect()).await?;
        let mut request = client.get(self.url(query, now)).headers(self.config.headers.clone());
        if let Some((user, password)) = &self.config.basic_auth {
            request = request.basic_auth(user, password.as_ref());
        }
        let mut response = request.send().await.map_err(unreachable)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(unreachable)? {
            if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
                let text = "the result is larger than 4 MiB; hint: aggregate the query with `sum`";
                return Err(text.to_owned());
            }
            body.extend_from_slice(&chunk);
        }
        values(response.status(), &body)
    }

    async fn connect(&self) -> Result<Client, String> {
        let ca_certificates = self.config.ca_cert.iter().cloned().collect();
        let config = HttpClientConfig { ca_certificates, ..HttpClientConfig::default() };
        let tls = ApiTls { skips_verify: self.config.skips_verify, ..ApiTls::default() };
        let builder =
            config.api_client((self.config.address.scheme() == "https").then_some(&tls)).await;
        let builder = builder.map_err(|cause| error::chain(&cause))?;
        builder.build().map_err(|cause| error::chain(&cause.without_url()))
    }

    fn url(&self, query: &PrometheusQuery, now: Timestamp) -> Url {
        let seconds = |time: i64| format!("{}.{:03}", time / SECOND, time % SECOND / 1_000_000);
        let end = now.0 - query.offset.0;
        let (endpoint, times) = match query.window {
            None => ("query", vec![("time", seconds(end))]),
            Some(window) => {
                let step = SECOND * (1 + window.0 / SECOND / MAX_POINTS);
                // The last point must be at the end.
                let start = end - window.0 / step * step;
                let range = [("start", start), ("end", end), ("step", step)];
                ("query_range", range.map(|(key, time)| (key, seconds(time))).into())
            }
        };
        let mut url = self.config.address.clone();
        url.set_path(&format!(
            "{}/api/v1/{endpoint}",
            self.config.address.path().trim_end_matches('/')
        ));
        url.query_pairs_mut().append_pair("query", &query.expression).extend_pairs(times);
        url
    }
}

/// Decodes a response.
pub(crate) fn values(status: StatusCode, body: &[u8]) -> Result<Vec<f64>, String> {
    let Response { error, data } = from_slice(body).unwrap_or_default();
    if let Some(error) = error {
        let error: String = error.chars().take(MAX_ERROR_CHARS).collect();
        return Err(format!("Prometheus rejected the query: {}", escape_controls(&error, &[])));
    }
    let series = |json: &Value| from_value::<Series>(json.clone()).unwrap_or_default();
    let points = match (data.result_type.as_str(), data.result.as_deref()) {
        ("scalar", point) => vec![Value::from(point)],
        ("vector", Some([only])) => vec![series(only).value],
        ("matrix", Some([only])) => series(only).values,
        ("vector" | "matrix", Some([])) => {
            return Err("the query returned no series; hint: check its labels, or append \
                `or vector(0)`"
                .to_owned());
        }
        ("vector" | "matrix", Some(several)) => {
            let count = several.len();
            return Err(format!(
                "the query returned {count} series; hint: aggregate it with `sum`"
            ));
        }
        _ => {
            return Err(format!(
                "Prometheus responded with {status} and no result; hint: check the address and the \
                 credentials in the `apm` block"
            ));
        }
    };
    let number = |point: &Value| point[1].as_str()?.parse::<f64>().ok().filter(|it| it.is_finite());
    if points.last().and_then(number).is_none() {
        return Err("the newest value is not a finite number, as after a division by 0".to_owned());
    }
    Ok(points.iter().filter_map(number).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn decoded(kind: &str, result: &Value) -> Result<Vec<f64>, String> {
        let body = json!({ "status": "success", "data": { "resultType": kind, "result": result } });
        values(StatusCode::OK, body.to_string().as_bytes())
    }

    #[test]
    fn only_one_series_that_ends_with_a_number_is_accepted() {
        assert_eq!(decoded("scalar", &json!([1, "2.5"])), Ok(vec![2.5]));
        assert_eq!(decoded("vector", &json!([{ "value": [1, "3"] }])), Ok(vec![3.0]));
        let series = json!({ "values": [[1, "1"], [2, "NaN"], [3, "4"]] });
        assert_eq!(decoded("matrix", &json!([series])), Ok(vec![1.0, 4.0]));
        for (kind, result, error) in [
            ("matrix", json!([]), "no series"),
            ("matrix", json!([series, series]), "2 series"),
            ("vector", json!([{ "value": [1, "+Inf"] }]), "not a finite number"),
            ("string", json!([1, "a"]), "no result"),
        ] {
            assert!(decoded(kind, &result).unwrap_err().contains(error), "{result}");
        }
        assert!(values(StatusCode::UNAUTHORIZED, b"no").unwrap_err().contains("401"));
    }

    #[test]
    fn a_range_ends_at_the_offset_and_has_a_bounded_number_of_points() {
        let config = [("address".to_owned(), "http://example.test/prom/".to_owned())].into();
        let url = |window: Option<i64>| {
            let query = PrometheusQuery {
                source: String::new(),
                expression: "a&b".to_owned(),
                window: window.map(Nanos::from_secs),
                offset: Nanos::from_secs(10),
            };
            let url = Prometheus::new(&config).unwrap().url(&query, Timestamp(100_010 * SECOND));
            url.as_str().strip_prefix("http://example.test/prom/api/v1/").unwrap().to_owned()
        };
        assert_eq!(url(None), "query?query=a%26b&time=100000.000");
        assert!(url(Some(60)).ends_with("&start=99940.000&end=100000.000&step=1.000"));
        assert!(url(Some(86_400)).ends_with("&start=13600.000&end=100000.000&step=9.000"));
    }
}
