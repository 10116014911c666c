//! One message for a group of alerts: its text, and the body of a webhook.
//!
//! A template gets values that are already escaped for the webhook's content type, so no name or
//! title can change the structure of the body.
//!
//! Pure: no I/O, clock or randomness.

use std::cmp::Reverse;
use std::fmt::Write as _;

use reqwest::header::{CONTENT_TYPE, HeaderMap};
use serde_json::{Value, json};
use stead_model::Timestamp;
use stead_sys::escape::MarkupText;

use crate::config::{Invalid, invalid};
use crate::event::{Alert, Event, Severity, line};
use crate::ledger::{Entry, Phase};

/// With the title, this fits the 2,000 characters of a Discord message.
const MAX_TEXT_BYTES: usize = 1_600;
const MAX_TITLE_BYTES: usize = 240;
const MAX_LINK_BYTES: usize = 500;
const MAX_BODY_BYTES: usize = 256 << 10;
/// Space for the last line of a shortened text.
const FOOTER_BYTES: usize = 80;

/// A group of alerts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// A summary in one line.
    pub title: String,
    /// The details, in at most 1,600 bytes.
    pub text: String,
    /// The highest severity. That of a recovery notice is `Info`.
    pub severity: Severity,
    /// Name of the sending server.
    pub server: String,
    pub(crate) entries: Vec<Entry>,
    dropped: u64,
    /// The URL of the page for the alerts. Empty without a web UI.
    pub(crate) link: String,
}

impl Message {
    /// Describes `entries`, which are in chronological order. `dropped` counts earlier ones that
    /// were discarded.
    pub fn new(entries: Vec<Entry>, dropped: u64, server: &str) -> Self {
        let first = entries.iter().min_by_key(|entry| Reverse(severity(entry)));
        let title = match (first, entries.len()) {
            (None, _) => "Alerts were discarded".to_owned(),
            (Some(first), 1) => title(first),
            (Some(first), count) => format!("{} (and {} more)", title(first), count - 1),
        };
        Self {
            title: line(&title, MAX_TITLE_BYTES),
            text: text(&entries, dropped, ""),
            severity: first.map_or(Severity::Warning, severity),
            server: line(server, MAX_TITLE_BYTES),
            entries,
            dropped,
            link: String::new(),
        }
    }

    /// Returns the message with a link to the web UI at `origin`. The text ends with the link, so
    /// that existing templates send it too. Only a public link replaces the commands, because the
    /// agent's own address may need a tunnel.
    pub(crate) fn linked(&self, origin: &str, is_public: bool) -> Self {
        let (ui, mut entries) = (format!("{origin}/ui/"), self.entries.clone());
        let is_shared =
            |first: &&Entry| entries.iter().all(|it| it.alert.subject == first.alert.subject);
        let link = entries.first().filter(is_shared).map(|first| link(&first.alert, &ui));
        let link =
            link.filter(|it| it.len() <= MAX_LINK_BYTES).unwrap_or_else(|| format!("{ui}alerts"));
        for Entry { alert, .. } in entries.iter_mut().filter(|_| is_public) {
            let lines =
                alert.detail.lines().filter(|it| !it.starts_with("Run `stead ") && *it != link);
            alert.detail = lines.collect::<Vec<_>>().join("\n");
        }
        Self { text: text(&entries, self.dropped, &link), entries, link, ..self.clone() }
    }

    /// Returns the message of `stead alert test`.
    pub fn test(server: &str, now: i64) -> Self {
        let detail = format!("This channel receives the alerts of {server}.");
        let alert = Alert::new(Event::Test, "test", "Test alert from stead", &detail);
        Self::new(vec![Entry::new(alert, Phase::Notice, now)], 0, server)
    }

    /// Returns whether the message has only recovery notices.
    pub(crate) fn is_recovery(&self) -> bool {
        !self.entries.is_empty() && self.entries.iter().all(|it| it.phase == Phase::Resolved)
    }

    /// Returns the body of a webhook request.
    pub(crate) fn body(&self, template: &str, headers: &HeaderMap) -> Result<Vec<u8>, Invalid> {
        if template.is_empty() {
            return Ok(self.data(str::to_owned).to_string().into_bytes());
        }
        // A template that fails for some alerts must not block the channel's queue.
        self.render(template, headers).or_else(|_| {
            let detail = "The webhook's template failed for them. See the Alerts page.";
            let event = self.entries.first().map_or(Event::Test, |entry| entry.alert.event);
            let alert = Alert::new(event, "alerts", "There are new alerts", detail);
            let plain = Self::new(vec![Entry::new(alert, Phase::Notice, 0)], 0, "stead");
            plain.render(template, headers).map_err(|_| invalid("template", "it failed to render"))
        })
    }

    fn render(&self, template: &str, headers: &HeaderMap) -> Result<Vec<u8>, Invalid> {
        let kind = headers.get(CONTENT_TYPE).and_then(|it| it.to_str().ok()).unwrap_or_default();
        let kind = kind.to_ascii_lowercase();
        let escape: fn(&str) -> String = match kind.as_str() {
            kind if kind.contains("json") => escape_json,
            kind if kind.contains("x-www-form-urlencoded") => escape_form,
            kind if kind.contains("xml") || kind.contains("html") => escape_markup,
            _ => str::to_owned,
        };
        let body = stead_template::show("template", template, &self.data(escape));
        let body = body.map_err(|error| {
            let place = format!("template at line {}, column {}", error.line, error.column);
            invalid(place, error.message)
        })?;
        if body.len() > MAX_BODY_BYTES {
            return Err(invalid("template", "expected an output of at most 256 KiB"));
        }
        if kind.contains("json")
            && let Err(error) = serde_json::from_slice::<Value>(&body)
        {
            let expected = format!(
                "its output is not JSON: {error}; hint: put each value in quotes, as in \
                 \"{{{{.Title}}}}\", or set a Content-Type header"
            );
            return Err(invalid("template", expected));
        }
        Ok(body)
    }

    fn data(&self, escape: fn(&str) -> String) -> Value {
        let time = |seconds: i64| escape(&format_time(seconds));
        let alert = |entry: &Entry| {
            json!({
                "Event": entry.alert.event.name(),
                "State": entry.phase.name(),
                "Severity": severity(entry).name(),
                "Subject": escape(&entry.alert.subject),
                "Title": escape(&title(entry)),
                "Detail": escape(&detail(entry)),
                "Time": time(entry.time),
                "Since": time(entry.since),
                "Count": entry.count,
            })
        };
        json!({
            "Title": escape(&self.title),
            "Text": escape(&self.text),
            "Link": escape(&self.link),
            "Severity": self.severity.name(),
            "Server": escape(&self.server),
            "Alerts": self.entries.iter().map(alert).collect::<Value>(),
        })
    }
}

/// Renders a template with one alert, and with a group in all phases.
pub(crate) fn check_template(template: &str, headers: &HeaderMap) -> Result<(), Invalid> {
    if template.is_empty() {
        return Ok(());
    }
    let alert = Alert::new(Event::CrashLoop, "job \"a\"", "Job \"a\\\" failed", "one\ntwo");
    let phases = [Phase::Firing, Phase::Resolved, Phase::Notice];
    let group = phases.map(|phase| Entry::new(alert.clone(), phase, 0)).to_vec();
    Message::test("server", 0).render(template, headers)?;
    Message::new(group, 0, "server").render(template, headers).map(drop)
}

/// Formats Unix seconds as RFC 3339 in UTC.
pub fn format_time(seconds: i64) -> String {
    // The first nanosecond stands for "never" in `Timestamp`.
    Timestamp(seconds.max(1).saturating_mul(1_000_000_000)).rfc3339()
}

/// Returns the page that an alert names, or else the route that selects one by its subject.
fn link(alert: &Alert, ui: &str) -> String {
    let (event, subject) = (alert.event.name(), escape_form(&alert.subject));
    let own = alert.detail.lines().find(|it| it.starts_with(ui) && !it.ends_with('…'));
    own.map_or_else(|| format!("{ui}alerts/open?event={event}&subject={subject}"), str::to_owned)
}

fn severity(entry: &Entry) -> Severity {
    match entry.phase {
        Phase::Resolved => Severity::Info,
        Phase::Firing | Phase::Notice => entry.alert.event.severity(),
    }
}

fn title(entry: &Entry) -> String {
    match entry.phase {
        Phase::Resolved => format!("Resolved: {}", entry.alert.title),
        Phase::Firing | Phase::Notice => entry.alert.title.clone(),
    }
}

fn detail(entry: &Entry) -> String {
    match (entry.phase, entry.count) {
        (Phase::Resolved, 0 | 1) => format!("The problem began at {}.", format_time(entry.since)),
        (Phase::Resolved, count) => {
            format!("The problem occurred {count} times since {}.", format_time(entry.since))
        }
        (Phase::Firing | Phase::Notice, _) => entry.alert.detail.clone(),
    }
}

/// Lists the alerts with their details if those fit, and otherwise as many titles as fit.
fn text(entries: &[Entry], dropped: u64, link: &str) -> String {
    let limit = MAX_TEXT_BYTES.saturating_sub(2 * FOOTER_BYTES + link.len());
    let full = |entry: &Entry| format!("{}\n{}", title(entry), detail(entry));
    let mut text = match entries {
        [only] if only.alert.detail.is_empty() => title(only),
        [only] => detail(only),
        _ => entries.iter().map(full).collect::<Vec<_>>().join("\n\n"),
    };
    if text.len() > limit {
        text.clear();
        for (position, title) in entries.iter().map(title).enumerate() {
            if text.len() + title.len() >= limit {
                let rest = entries.len() - position;
                write!(text, "… and {rest} more on the Alerts page.").unwrap_or_default();
                break;
            }
            text.extend([title.as_str(), "\n"]);
        }
    }
    if dropped > 0 {
        write!(text, "\n\nEarlier alerts that did not fit the queue: {dropped}.")
            .unwrap_or_default();
    }
    format!("{}\n{link}", text.trim()).trim().to_owned()
}

/// Returns the content of a JSON string, without the quotes.
fn escape_json(text: &str) -> String {
    let quoted = Value::from(text).to_string();
    quoted[1..quoted.len() - 1].to_owned()
}

fn escape_form(text: &str) -> String {
    url::form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

fn escape_markup(text: &str) -> String {
    MarkupText(text).to_string()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn headers(kind: &str) -> HeaderMap {
        [(CONTENT_TYPE, kind.parse().unwrap())].into_iter().collect()
    }

    fn entry(event: Event, title: &str, detail: &str, phase: Phase) -> Entry {
        Entry::new(Alert::new(event, "job a", title, detail), phase, 1_800_000_000)
    }

    #[test]
    fn a_group_is_named_after_its_most_urgent_alert() {
        let entries = vec![
            entry(Event::BackupFailed, "A", "a", Phase::Resolved),
            entry(Event::NodeLost, "B", "b", Phase::Firing),
        ];
        let message = Message::new(entries, 0, "s");
        assert_eq!((&*message.title, message.severity), ("B (and 1 more)", Severity::Critical));
        assert_eq!(message.text, "Resolved: A\nThe problem began at 2027-01-15T08:00:00Z.\n\nB\nb");
    }

    #[test]
    fn a_link_replaces_the_command_and_fits_a_long_message() {
        let one = entry(Event::OomKill, "A", "Cause.\nRun `stead app status a`.", Phase::Firing);
        let link = "https://ui.test/ui/alerts/open?event=oom-kill&subject=job+a";
        let text = |count| {
            Message::new(vec![one.clone(); count], 0, "s").linked("https://ui.test", true).text
        };
        assert_eq!(text(1), format!("Cause.\n{link}"));
        assert!(text(999).ends_with(link) && text(999).len() <= MAX_TEXT_BYTES);
    }

    #[test]
    fn faults_in_templates_are_found_before_an_alert_needs_them() {
        let json = headers("application/json");
        let error = |template| check_template(template, &json).unwrap_err().to_string();
        assert!(error("{\"a\": {{.Title}}}").contains("put each value in quotes"));
        assert!(error("{\n\"a\": \"{{.Titel}}\"}").contains("line 2"));
        assert!(error("{\"a\": \"{{.Title\"}").contains("line 1"));
        assert!(error("[{{range .Alerts}}\"{{.Title}}\"{{end}}]").contains("not JSON"));
        assert_eq!(check_template("{{.Title}}", &headers("text/plain")), Ok(()));
    }

    #[test]
    fn a_template_that_fails_for_one_alert_sends_a_plain_message() {
        let template = r#"{"a": "{{.Title}}{{if eq .Title "A"}}{{.Missing}}{{end}}"}"#;
        let message = Message::new(vec![entry(Event::OomKill, "A", "", Phase::Firing)], 0, "s");
        let body = message.body(template, &headers("application/json")).unwrap();
        assert_eq!(body, br#"{"a": "There are new alerts"}"#);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn values_stay_text_and_messages_stay_short(
            title in "[a\"\\\\{}&=,:\\n\\x00é😀]{0,300}",
            detail in "[a\"\\\\{}&=,:\\n\\r\\x1bé😀]{0,700}",
            count in 1_usize..40,
            dropped in any::<u64>(),
        ) {
            let entries = vec![entry(Event::OomKill, &title, &detail, Phase::Firing); count];
            let message = Message::new(entries, dropped, "s");
            prop_assert!(message.text.len() <= MAX_TEXT_BYTES);
            prop_assert!(!message.title.contains(char::is_control));
            let template = r#"{"a": "{{.Title}}", "b": "{{.Text}}"}"#;
            let body = message.render(template, &headers("application/json")).unwrap();
            let expected = json!({"a": message.title, "b": message.text});
            prop_assert_eq!(serde_json::from_slice::<Value>(&body).unwrap(), expected);
            let form = headers("application/x-www-form-urlencoded");
            let body = message.render("a={{.Text}}", &form).unwrap();
            let pairs: Vec<_> = url::form_urlencoded::parse(&body).into_owned().collect();
            prop_assert_eq!(pairs, [("a".to_owned(), message.text)]);
        }
    }
}
