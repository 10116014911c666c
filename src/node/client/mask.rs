//! Masks secrets by their values in text that can quote them.
//!
//! Each task registers the secrets that it receives. Its allocation's events and check output, and
//! the agent's log, pass through this module. A task's own log does not. The registry belongs to
//! the process, as the log does.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use nix::sys::statfs::{TMPFS_MAGIC, statfs};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use stead_model::bind_mount::items;
use stead_model::project::COMMAND_KEYS;
use stead_model::{AllocId, Allocation, Task, credential};
use stead_sys::sort::Order as _;

const MASK: &str = "<redacted>";
/// A shorter secret matches by chance, and is not masked.
const MIN_BYTES: usize = 4;
/// Length from which the start of a secret identifies it.
const DISTINCT_BYTES: usize = 8;
/// A shorter value of only letters is a common word, unless it is named like a credential.
const MIN_WORD_BYTES: usize = 11;
/// Size of a task's secrets at which those from before the previous such point are dropped.
const GENERATION_BYTES: usize = 512 << 10;
const FILE: &str = "mask.json";
const URL_RESERVED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Nothing may be logged while this or one of its entries is locked.
static TASKS: Mutex<BTreeMap<AllocId, Vec<Weak<TaskMask>>>> = Mutex::new(BTreeMap::new());

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns `text` with a mask in place of each of the secret `values`.
pub(crate) fn values<'a>(text: &str, values: impl Iterator<Item = &'a str>) -> String {
    let found = values.flat_map(forms).flat_map(|form| occurrences(text, &form));
    replace(text, found.collect()).into_owned()
}

/// Masks the secrets of an allocation. Those of others would let its job test guesses.
pub(crate) fn in_alloc(alloc: &AllocId, text: &mut String) {
    let found = tasks_of(alloc).iter().flat_map(|task| task.find(text, true)).collect();
    if let Cow::Owned(masked) = replace(text, found) {
        *text = masked;
    }
}

/// Masks a line of the agent's log. A secret that can match by chance is masked only in a line that
/// names its allocation.
pub fn in_log(line: &str) -> Cow<'_, str> {
    let tasks: Vec<_> = lock(&TASKS).values().flatten().filter_map(Weak::upgrade).collect();
    let found = tasks.iter().flat_map(|task| task.find(line, line.contains(task.alloc.short())));
    replace(line, found.collect())
}

/// Registers further names and values for a task that has a [`TaskMask`].
pub(crate) fn add<'a>(
    alloc: &AllocId,
    task: &str,
    secrets: impl Iterator<Item = (&'a str, &'a str)>,
) {
    if let Some(mask) = tasks_of(alloc).iter().rfind(|it| it.task == task) {
        mask.add(secrets);
    }
}

fn tasks_of(alloc: &AllocId) -> Vec<Arc<TaskMask>> {
    lock(&TASKS).get(alloc).into_iter().flatten().filter_map(Weak::upgrade).collect()
}

/// The secrets of a task, which are masked until this is dropped.
pub(crate) struct TaskMask {
    alloc: AllocId,
    task: String,
    /// Names that every reader of the job sees. A mask in their place would reveal the secret.
    public: String,
    /// The task's private directory. A copy there serves the next agent, because a running task keeps
    /// its values when their variable changes.
    dir: PathBuf,
    /// The current and the previous forms, each with whether it is masked in the whole log.
    generations: Mutex<[BTreeMap<String, bool>; 2]>,
}

impl TaskMask {
    /// Registers a task with the passwords that are written in its job.
    pub(crate) fn new(alloc: &Allocation, name: &str, dir: PathBuf) -> Arc<Self> {
        let task = alloc.group().and_then(|group| group.task(name));
        let image = task.and_then(|it| it.config.as_ref()?.get("image")?.as_str());
        let stored = std::fs::read(dir.join(FILE)).unwrap_or_default();
        let mask = Arc::new(Self {
            alloc: alloc.id.clone(),
            task: name.to_owned(),
            public: format!("{} {} {name} {}", alloc.namespace, alloc.name, image.unwrap_or("")),
            dir,
            generations: Mutex::new(stead_sys::json::from_slice(&stored).unwrap_or_default()),
        });
        if let Some(task) = task {
            let (text, env) = (written_text(task), task.env.iter());
            let named = env.filter(|it| credential::is_name(it.0) && !it.1.contains("${"));
            let all = named.map(|it| it.1.as_str()).chain(credential::passwords(&text));
            mask.add(all.map(|value| ("password", value)));
        }
        lock(&TASKS).entry(alloc.id.clone()).or_default().push(Arc::downgrade(&mask));
        mask
    }

    /// Adds the values that can be secret, given with their names.
    pub(crate) fn add<'a>(&self, secrets: impl Iterator<Item = (&'a str, &'a str)>) {
        let mut generations = lock(&self.generations);
        let mut bytes: usize = generations[0].keys().map(String::len).sum();
        let mut has_changed = false;
        for (value, is_named) in secrets.flat_map(|(name, value)| secret_parts(name, value)) {
            if self.public.contains(value) || value.len() > GENERATION_BYTES / 8 {
                continue;
            }
            let is_distinct = (is_named && value.len() >= DISTINCT_BYTES && !is_word(value))
                || credential::is_generated(value);
            for form in forms(value) {
                if bytes > GENERATION_BYTES {
                    generations[1] = std::mem::take(&mut generations[0]);
                    bytes = 0;
                }
                if generations[0].get(&form) < Some(&is_distinct) {
                    (bytes, has_changed) = (bytes + form.len(), true);
                    generations[0].insert(form, is_distinct);
                }
            }
        }
        if has_changed && statfs(&self.dir).is_ok_and(|it| it.filesystem_type() == TMPFS_MAGIC) {
            let json = serde_json::to_vec(&*generations).unwrap_or_default();
            // Without the file, the next agent masks the values that it fetches.
            drop(stead_sys::fs::write_atomic(&self.dir.join(FILE), &json, 0o600));
        }
    }

    fn find(&self, text: &str, is_own_text: bool) -> Vec<Range<usize>> {
        let generations = lock(&self.generations);
        let forms = generations.iter().flatten().filter(|it| is_own_text || *it.1);
        forms.flat_map(|(form, _)| occurrences(text, form)).collect()
    }
}

impl Drop for TaskMask {
    fn drop(&mut self) {
        let mut tasks = lock(&TASKS);
        if tasks.get(&self.alloc).is_some_and(|all| all.iter().all(|it| it.strong_count() == 0)) {
            tasks.remove(&self.alloc);
        }
    }
}

stead_sys::redacted_debug!(TaskMask);

/// Returns a task's command line and environment values, which a Viewer cannot read in its job.
fn written_text(task: &Task) -> String {
    let words = task.config.iter().flat_map(|it| COMMAND_KEYS.map(|key| items(it, key))).flatten();
    let values = task.env.values().flat_map(|value| ["-", value.as_str()]);
    words.filter_map(|word| word.as_str()).chain(values).collect::<Vec<_>>().join(" ")
}

/// Returns the parts of a value that a message can quote, each with whether it is known to be a
/// credential: its lines, and the passwords in it.
fn secret_parts<'a>(name: &str, value: &'a str) -> Vec<(&'a str, bool)> {
    let name = if value.trim().contains('\n') { "" } else { name };
    let is_named = credential::is_name(name);
    let lines = value.lines().map(str::trim).filter(|line| {
        let is_common = line.len() < MIN_WORD_BYTES && line.chars().all(char::is_alphabetic);
        credential::may_be_secret(name, line) && (is_named || !is_common)
    });
    let passwords = credential::passwords(value).into_iter().map(|it| (it, true));
    lines.map(|line| (line, is_named)).chain(passwords).collect()
}

fn is_word(text: &str) -> bool {
    text.chars().all(char::is_alphabetic) || text.chars().all(|c| c.is_ascii_digit())
}

/// Returns a value as it is, in a URL, and quoted once or twice, as by an error and then by the log.
fn forms(value: &str) -> BTreeSet<String> {
    let value = value.trim();
    let mut forms = BTreeSet::from([value.to_owned()]);
    for _ in 0..2 {
        let quote = |it: &String| [format!("{it:?}"), serde_json::json!(it).to_string()];
        let quoted: Vec<String> = forms.iter().flat_map(quote).collect();
        forms.extend(quoted.iter().map(|it| it[1..it.len() - 1].to_owned()));
    }
    forms.insert(utf8_percent_encode(value, URL_RESERVED).to_string());
    forms.retain(|_| value.len() >= MIN_BYTES);
    forms
}

/// Finds `form` in `text`, also where it is truncated. A short word does not match inside another.
fn occurrences(text: &str, form: &str) -> Vec<Range<usize>> {
    let head = &form[..form.char_indices().nth(DISTINCT_BYTES).map_or(form.len(), |it| it.0)];
    let needs_bounds = form.len() < DISTINCT_BYTES && is_word(form);
    let (mut found, mut from) = (Vec::new(), 0);
    while let Some(start) = text.get(from..).and_then(|rest| Some(from + rest.find(head)?)) {
        let same = text[start..].chars().zip(form.chars()).take_while(|(one, other)| one == other);
        let end = start + same.map(|(c, _)| c.len_utf8()).sum::<usize>();
        let (before, after) = (&text[..start], &text[end..]);
        let is_truncated = after.is_empty() || after.starts_with(['…', '\u{fffd}']);
        let is_inside =
            before.ends_with(char::is_alphanumeric) || after.starts_with(char::is_alphanumeric);
        if (end - start == form.len() || is_truncated) && !(needs_bounds && is_inside) {
            found.push(start..end);
        }
        from = start + head.chars().next().map_or(1, char::len_utf8);
    }
    found
}

/// Replaces the ranges, which may overlap.
fn replace(text: &str, mut ranges: Vec<Range<usize>>) -> Cow<'_, str> {
    if ranges.is_empty() {
        return text.into();
    }
    ranges.order_by_key(|range| range.start);
    let (mut masked, mut end) = (String::new(), 0);
    for range in ranges {
        if range.start >= end {
            masked.extend([&text[end..range.start], MASK]);
        }
        end = end.max(range.end);
    }
    (masked + &text[end..]).into()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn task(id: &str, secrets: &[(&str, &str)]) -> Arc<TaskMask> {
        let alloc = Allocation { id: id.into(), ..Allocation::default() };
        let mask = TaskMask::new(&alloc, "postgres", "/nonexistent".into());
        mask.add(secrets.iter().copied());
        mask
    }

    fn masked(task: &TaskMask, text: &str) -> String {
        let mut text = text.to_owned();
        in_alloc(&task.alloc, &mut text);
        text
    }

    #[test]
    fn trivial_values_leave_a_message_readable() {
        let named = [("PASS", "postgres"), ("AUTH", "true"), ("KEY", "a"), ("PASS", "fail")];
        let others = [("PORT", "5432"), ("DIR", "/srv/data"), ("HOST", "database")];
        let task = task("trivial", &[&named[..], &others].concat());
        let text = "postgres failed: a database at /srv/data, port 5432, retry=true";
        assert_eq!(masked(&task, text), text);
        assert_eq!(masked(&task, "wrong: fail"), "wrong: <redacted>");
    }

    #[test]
    fn a_secret_is_masked_for_its_allocation_and_in_the_log_until_the_task_is_gone() {
        let own = task("aaaaaaaa", &[("URL", "pg://u:tulip-7-window@db"), ("PASS", "leader")]);
        let text = "leader tulip-7-window";
        assert_eq!(masked(&task("bbbbbbbb", &[]), text), text);
        assert_eq!(in_log(text), "leader <redacted>");
        assert_eq!(in_log("alloc=aaaaaaaa leader"), "alloc=aaaaaaaa <redacted>");
        drop(own);
        assert_eq!(in_log(text), text);
    }

    proptest! {
        #[test]
        fn no_quoting_or_truncation_reveals_a_secret(secret in "Z[A-Z0-9\"'\\\\é/ &]{8,80}Z") {
            let quoted = format!("{secret:?}");
            let json = serde_json::json!(quoted).to_string();
            let text = format!("{secret}, {quoted}, {json}, {}", stead_sys::text::excerpt(&secret));
            let masked = values(&text, std::iter::once(secret.as_str()));
            prop_assert!(!masked.contains(char::is_uppercase), "{masked}");
        }
    }
}
