//! The position of each channel in the log, with its rate limit and retries.
//!
//! Pure: no I/O, clock or randomness.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use stead_sys::backoff::Backoff;
use stead_view::AlertChannel;

use super::{Entry, Ledger};
use crate::config::{Channel, Config};
use crate::event::{Event, line};
use crate::message::Message;

/// Time for which an alert waits for others with the same cause.
const GROUP_WAIT: i64 = 2;
/// Time between messages once the burst is used.
const MESSAGE_INTERVAL: i64 = 60;
/// Number of messages that are sent without that interval.
const MESSAGE_BURST: i64 = 10;
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(10));
const MAX_ERROR_BYTES: usize = 240;

/// The deliveries to one channel.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Outbox {
    /// Number of the first entry that is not delivered.
    next: u64,
    /// Number of entries that left the log before their delivery.
    dropped: u64,
    /// The time at which the whole burst is available again.
    refilled_at: i64,
    /// Number of consecutive failures.
    failures: u32,
    last_success: i64,
    last_failure: i64,
    error: String,
    /// The channel's filter, which [`Ledger::set_channels`] copies from the settings.
    #[serde(skip)]
    events: Vec<Event>,
}

impl Outbox {
    /// Records that the entry `number` has left the log.
    pub(super) fn discard(&mut self, number: u64, event: Event) {
        if self.next <= number {
            self.next = number + 1;
            self.dropped += u64::from(self.events.contains(&event));
        }
    }
}

/// The waiting alerts of one channel.
#[derive(Debug, Clone)]
pub struct Batch {
    /// The message to send.
    pub message: Message,
    /// Number of the first entry after the batch.
    end: u64,
    dropped: u64,
}

impl Ledger {
    /// Adds and removes outboxes to match the settings. A new channel gets only later alerts.
    pub fn set_channels(&mut self, config: &Config) {
        let next = self.end();
        self.outboxes.retain(|name, _| config.channels.contains_key(name));
        for (name, channel) in &config.channels {
            let new = || Outbox { next, ..Outbox::default() };
            let events = Event::ALL.into_iter().filter(|event| channel.accepts(*event));
            self.outboxes.entry(name.clone()).or_insert_with(new).events = events.collect();
        }
    }

    /// Returns the seconds until a channel's next message, or `None` if no alert waits.
    pub fn delay(&self, channel: &str, now: i64) -> Option<i64> {
        let outbox = self.outboxes.get(channel)?;
        let oldest = self.waiting(outbox).next().map(|entry| entry.time);
        let oldest = oldest.or_else(|| (outbox.dropped > 0).then_some(0))?;
        let retry = RETRY_BACKOFF.delay(outbox.failures).as_secs().cast_signed();
        // A start in the future means that the clock was set back.
        let after = |start: i64, wait: i64| if start > now { 0 } else { start + wait - now };
        let limited = outbox.refilled_at - (MESSAGE_BURST - 1) * MESSAGE_INTERVAL;
        let delays = [
            after(oldest, GROUP_WAIT),
            after(limited - MESSAGE_INTERVAL, MESSAGE_INTERVAL),
            if outbox.failures > 0 { after(outbox.last_failure, retry) } else { 0 },
        ];
        Some(delays.into_iter().fold(0, i64::max))
    }

    /// Returns the waiting alerts of a channel, if they are due.
    pub fn batch(&self, channel: &str, server: &str, now: i64) -> Option<Batch> {
        let outbox = self.outboxes.get(channel).filter(|_| self.delay(channel, now) == Some(0))?;
        let message = Message::new(self.waiting(outbox).cloned().collect(), outbox.dropped, server);
        Some(Batch { message, end: self.end(), dropped: outbox.dropped })
    }

    /// Records the result of sending a batch, or a test message if there is no batch.
    pub fn record(&mut self, channel: &str, batch: Option<&Batch>, error: Option<&str>, now: i64) {
        let Some(outbox) = self.outboxes.get_mut(channel) else { return };
        outbox.error = line(error.unwrap_or_default(), MAX_ERROR_BYTES);
        if error.is_some() {
            outbox.last_failure = now;
            outbox.failures = outbox.failures.saturating_add(1);
            return;
        }
        (outbox.last_success, outbox.failures) = (now, 0);
        if let Some(batch) = batch {
            outbox.next = outbox.next.max(batch.end);
            outbox.dropped = outbox.dropped.saturating_sub(batch.dropped);
            let latest = now + (MESSAGE_BURST - 1) * MESSAGE_INTERVAL;
            outbox.refilled_at = outbox.refilled_at.clamp(now, latest) + MESSAGE_INTERVAL;
        }
    }

    /// Describes a channel and its deliveries.
    pub fn channel(&self, channel: &Channel) -> AlertChannel {
        let outbox = self.outboxes.get(&channel.name).cloned().unwrap_or_default();
        AlertChannel {
            name: channel.name.clone(),
            kind: channel.kind.name().to_owned(),
            destination: channel.destination(),
            events: channel.events.clone(),
            last_success: outbox.last_success,
            last_failure: outbox.last_failure,
            queued: self.waiting(&outbox).count() as u64,
            dropped: outbox.dropped,
            error: outbox.error,
        }
    }

    fn end(&self) -> u64 {
        self.trimmed + self.log.len() as u64
    }

    fn waiting<'a>(&'a self, outbox: &'a Outbox) -> impl Iterator<Item = &'a Entry> {
        let delivered = usize::try_from(outbox.next.saturating_sub(self.trimmed));
        let later = self.log.iter().skip(delivered.unwrap_or(usize::MAX));
        later.filter(|entry| outbox.events.contains(&entry.alert.event))
    }
}
