//! `/v1/alerts…` and `/v1/client/alerts/…`. No response contains a credential or a URL's path.

use std::sync::PoisonError;

use futures::future::join_all;
use stead_feature::{Route, Store, decode, fail, now, respond, routes};
use stead_http::feature_api::{FeatureRequest, FeatureResponse};
use stead_http::node_api::{NodeApiError, NodeApiResult};
use stead_model::acl::Level::{Read, Write};
use stead_sys::error::{Error, ErrorKind};
use stead_view::{AlertHeartbeat, AlertReport, AlertStatus, AlertTestResult};

use super::leader::clocks;
use super::leader::deliver::{self, LastPing};
use super::leader::journal::LEDGER_PATH;
use super::{Alerts, CONFIG_PATH, node, read_config};
use crate::config::{Channel, Config, HEARTBEAT, Heartbeat, Invalid, MAX_CHANNELS};
use crate::ledger::Ledger;
use crate::message::Message;
use crate::send::HeartbeatClient;

pub(super) const ALL: &[Route<Alerts>] = routes! { |cx: Alerts, r|
    Get "alerts", Operator(Read), Leader => status(cx, &cx.store()?);
    Put "alerts/channels", Management, Leader => {
        let store = cx.store()?;
        add(cx, &store, &r).await?;
        status(cx, &store)
    };
    Delete "alerts/channels", Management, Leader => {
        let (store, name) = (cx.store()?, r.param("name"));
        let remove = |it: &mut Config| it.channels.remove(name).map(drop);
        change(cx, &store, |config| remove(config).ok_or_else(|| not_found(name))).await?;
        status(cx, &store)
    };
    Put "alerts/heartbeat", Management, Leader => {
        let store = cx.store()?;
        set_heartbeat(cx, &store, &r).await?;
        status(cx, &store)
    };
    Delete "alerts/heartbeat", Management, Leader => {
        let store = cx.store()?;
        let missing = || fail(ErrorKind::NotFound, "no heartbeat is configured");
        change(cx, &store, |it| it.heartbeat.take().map(drop).ok_or_else(missing)).await?;
        status(cx, &store)
    };
    Put "alerts/test", Operator(Write), Leader
        => respond(&test(cx, &cx.store()?, r.param("name")).await?);
    Get "alerts/clocks", Operator(Read), Leader
        => respond(&clocks::faults(cx, &cx.store()?).await);
    Get "client/alerts/clock", Management, Node => respond(&stead_sys::clock::unix_nanos());
    Get "client/alerts/network", Management, Node
        => respond(&stead_network::drift::faults(&cx.node()?.node()));
    Get "client/alerts/disk-faults", Management, Node
        => respond(&Vec::from_iter(cx.node()?.node().attributes.get(stead_model::fencing::DISK_FAULT)));
    Get "client/alerts/disks", Management, Node => {
        let disks = node::measure(cx).await;
        respond(&disks.map_err(|error| fail(ErrorKind::Internal, error.to_string()))?)
    };
};

fn status(cx: &Alerts, store: &Store) -> NodeApiResult<FeatureResponse> {
    let config = read_config(store)?;
    let ledger: Ledger = cx.journal.edit(store, |it| it.clone()).unwrap_or_default();
    let last = cx.heartbeat.lock().unwrap_or_else(PoisonError::into_inner).clone();
    let status = AlertStatus {
        channels: config.channels.values().map(|channel| ledger.channel(channel)).collect(),
        heartbeat: config.heartbeat.map(|heartbeat| AlertHeartbeat {
            destination: heartbeat.destination(),
            interval_seconds: heartbeat.interval_seconds,
            last_success: last.success,
            error: last.error,
        }),
        active: ledger.active(),
        recent: ledger.recent(),
    };
    let events = crate::Event::ALL.map(|event| event.name().to_owned()).into();
    respond(&AlertReport { status, events })
}

async fn add(cx: &Alerts, store: &Store, request: &FeatureRequest<'_>) -> NodeApiResult<()> {
    let mut channel: Channel = decode(request.body)?;
    channel.default_sender_to_login();
    channel.validate().map_err(|error| invalid(&error))?;
    let (name, replaces) = (channel.name.clone(), request.param("replace") == "true");
    let check = |config: &Config| match config.channels.contains_key(&name) {
        true if !replaces => {
            let text = format!("channel `{name}` exists");
            Err(Error::conflict(text).hint("choose another -name, or pass -replace").into())
        }
        false if config.channels.len() >= MAX_CHANNELS => {
            Err(fail(ErrorKind::Invalid, format!("at most {MAX_CHANNELS} channels can be added")))
        }
        true | false => Ok(()),
    };
    check(&read_config(store)?)?;
    let is_tested = request.param("test") != "false";
    if is_tested {
        let message = Message::test(&cx.config.name, now());
        if let Some(error) = deliver::attempt(cx, &channel, &message).await {
            return Err(test_failed(&error));
        }
    }
    if request.param("dry_run") == "true" {
        return Ok(());
    }
    let insert = |config: &mut Config| -> NodeApiResult<()> {
        check(config)?;
        config.channels.insert(name.clone(), channel);
        Ok(())
    };
    change(cx, store, insert).await?;
    if is_tested {
        cx.journal.edit(store, |ledger| ledger.record(&name, None, None, now()));
    }
    Ok(())
}

async fn set_heartbeat(
    cx: &Alerts,
    store: &Store,
    request: &FeatureRequest<'_>,
) -> NodeApiResult<()> {
    let heartbeat: Heartbeat = decode(request.body)?;
    heartbeat.validate().map_err(|error| invalid(&error))?;
    let mut last = LastPing::default();
    if request.param("test") != "false" {
        let sent = HeartbeatClient::default().ping(&heartbeat).await;
        sent.map_err(|error| test_failed(&error.to_string()))?;
        last.success = now();
    }
    if request.param("dry_run") == "true" {
        return Ok(());
    }
    let set = |config: &mut Config| {
        config.heartbeat = Some(heartbeat);
        Ok(())
    };
    change(cx, store, set).await?;
    *cx.heartbeat.lock().unwrap_or_else(PoisonError::into_inner) = last;
    Ok(())
}

/// Changes the settings. The ledger is deleted with the last channel.
async fn change(
    cx: &Alerts,
    store: &Store,
    edit: impl FnOnce(&mut Config) -> NodeApiResult<()>,
) -> NodeApiResult<()> {
    let _changing = cx.changing.lock().await;
    let mut config = read_config(store)?;
    edit(&mut config)?;
    if config == Config::default() {
        store.delete(CONFIG_PATH).await?;
    } else {
        store.put(CONFIG_PATH, &config).await?;
    }
    // The ledger gains and loses its outboxes here, before the next change of the settings.
    cx.journal.edit(store, |_| ());
    if config.channels.is_empty() {
        cx.journal.clear();
        // Waits for a write in progress.
        cx.journal.save(store).await;
        store.delete(LEDGER_PATH).await?;
    }
    Ok(())
}

/// Tests the channel `name`, or all channels and the heartbeat.
async fn test(cx: &Alerts, store: &Store, name: &str) -> NodeApiResult<Vec<AlertTestResult>> {
    let config = read_config(store)?;
    let mut tests = Vec::new();
    for channel in config.channels.values() {
        if name.is_empty() || channel.name == name {
            tests.push(test_channel(cx, store, channel));
        }
    }
    let heartbeat = async {
        let heartbeat =
            config.heartbeat.as_ref().filter(|_| name.is_empty() || name == HEARTBEAT)?;
        let error = deliver::ping(cx, &mut HeartbeatClient::default(), heartbeat).await;
        Some(AlertTestResult { name: HEARTBEAT.to_owned(), error: error.unwrap_or_default() })
    };
    let (mut results, heartbeat) = tokio::join!(join_all(tests), heartbeat);
    results.extend(heartbeat);
    match name {
        _ if !results.is_empty() => Ok(results),
        "" => Err(Error::invalid("no channel exists").hint("run `stead alert add`").into()),
        _ => Err(not_found(name)),
    }
}

async fn test_channel(cx: &Alerts, store: &Store, channel: &Channel) -> AlertTestResult {
    let error = deliver::attempt(cx, channel, &Message::test(&cx.config.name, now())).await;
    cx.journal.edit(store, |it| it.record(&channel.name, None, error.as_deref(), now()));
    AlertTestResult { name: channel.name.clone(), error: error.unwrap_or_default() }
}

fn invalid(error: &Invalid) -> NodeApiError {
    fail(ErrorKind::Invalid, error.to_string())
}

fn test_failed(error: &str) -> NodeApiError {
    let text = format!("the test failed, so nothing was saved: {error}; -no-test skips the test");
    fail(ErrorKind::Invalid, text)
}

fn not_found(name: &str) -> NodeApiError {
    let text = format!("channel {name:?} not found");
    Error::not_found(text).hint("run `stead alert list`").into()
}
