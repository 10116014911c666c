//! The form of a backup target. Its test shows the recovery key, and only the confirmation of that
//! key turns backups on.

use maud::{Markup, html};
use serde_json::json;
use stead_api_client::v1;
use stead_sys::escape::ShellQuoted;
use stead_view::{
    BackupConfig, BackupConfigRequest, BackupSetup, BackupSetupRequest, BackupTargetForm,
};

use super::paragraphs;
use crate::context::Context;
use crate::error::{Result, UiError};
use crate::html::{Icon, Page, Section, Tab, Tone, card, command, field, format, notice};
use crate::link;
use crate::pages::jobs::schedule::local;
use crate::pages::settings_form::{certificates, lines, more, optional, plain, required, secret};
use crate::response::Outcome;

pub(super) const URL: &str = "/ui/backups/setup";
const KINDS: [(&str, &str); 3] =
    [("sftp", "Storage Box or SFTP"), ("s3", "S3"), ("directory", "Directory")];
const SCHEDULES: [&str; 5] = ["15 4 * * *", "15 */6 * * *", "15 * * * *", "15 4 * * sun", "off"];

pub(super) async fn page(cx: &Context) -> Result<Page> {
    let name = cx.query.get("target");
    let BackupSetup { target, config } =
        cx.api.call(v1::backup_setup().given(&[("target", name)])).await?;
    let (exists, is_first) = (target.is_some(), matches!(name, "" | "main"));
    let stored = target.unwrap_or_default();
    let find = |kind: &str| KINDS.into_iter().find(|it| it.0 == kind);
    let (kind, tab) = find(cx.query.get("kind")).or_else(|| find(&stored.kind)).unwrap_or(KINDS[0]);
    let stored = if stored.kind == kind { stored } else { BackupTargetForm::default() };
    let tabs = KINDS.map(|(kind, tab)| Tab::new(tab, cx.url_with(&[("kind", kind)])));
    let key = optional(
        "Recovery key of the existing backups",
        "key",
        "",
        "Only if this target already holds backups from another installation.",
    );
    let form = html! {
        form.stack.settings-form method="post" action="/ui/backups/setup/test" data-target="backup-test" {
            input type="hidden" name="kind" value=(kind);
            input type="hidden" name="target" value=(name);
            input type="hidden" name="next" value=(cx.query.get("next"));
            (location(kind, &stored))
            .stack.tight {
                (more(if is_first { "Schedule and retention" } else { "Retention" }, &schedule(&config, is_first, cx.now)))
                (more("Connect to existing backups", &key))
                (more("More options", &options(kind, &stored)))
            }
            .buttons {
                button.button.primary[!exists] { @if exists { "Test" } @else { "Test and continue" } }
                @if exists { button.button.primary formaction=(URL) { "Save" } }
                span.muted.cluster-busy { "Connecting to the target…" }
            }
            .form-error role="alert" data-keep {}
            div id="backup-test" data-keep aria-live="polite" {}
        }
    };
    let title = match (exists, is_first) {
        (true, _) => "Backup settings",
        (false, true) => "Set up backups",
        (false, false) => "Add a target",
    };
    let subtitle = html! {
        span { "Encrypted" } @if is_first { (local(&config.schedule, &config.time_zone, cx.now).span()) } span { "Keeps the " (config.retention()) }
    };
    let page = Page::new(Section::BACKUPS, title).fixed().subtitle(subtitle).tabs(tabs.into(), tab);
    Ok(page.body(card("Where to store the backups", &form)))
}

fn location(kind: &str, it: &BackupTargetForm) -> Markup {
    let is_new = it.kind.is_empty();
    let kept = "Leave it empty to keep the stored login.";
    match kind {
        "directory" => required(
            "Directory",
            "path",
            &it.path,
            "On another disk than your data, such as /mnt/backup/stead. Every node must have it mounted.",
        ),
        "s3" => html! {
            .cluster-fields {
                (required("Endpoint", "server", &it.server, "Such as fsn1.your-objectstorage.com, without the bucket."))
                (required("Bucket", "path", &it.path, "Its name, or name/folder."))
            }
            .cluster-fields { (required("Access key", "user", &it.user, "")) (secret("Secret key", if is_new { "" } else { kept })) }
        },
        _ => html! {
            .cluster-fields {
                (required("Server", "server", &it.server, "Such as u123456.your-storagebox.de, or name:port."))
                (required("Directory", "path", if is_new { "stead" } else { it.path.as_str() }, "It is created if it does not exist."))
            }
            .cluster-fields {
                (required("User", "user", &it.user, ""))
                (secret("Password", if is_new { "Without one, the test shows an SSH key to authorize." } else { kept }))
            }
        },
    }
}

fn options(kind: &str, it: &BackupTargetForm) -> Markup {
    html! {
        @if kind == "s3" {
            (optional("Region", "region", &it.region, "Detected if it is empty."))
            (certificates(&it.certificates))
        } @else if kind == "sftp" {
            (lines("Private SSH key", "private_key", "", "Instead of a password. It must have no passphrase."))
            (optional("Host key fingerprint", "host_key", "", "SHA256:… Enter it to require this host key, or after the server’s key has changed."))
        }
        label.check {
            input type="checkbox" name="append_only" checked[it.append_only];
            "Append-only: never delete old backups from this target"
        }
    }
}

fn schedule(config: &BackupConfig, is_first: bool, now: i64) -> Markup {
    let number = |label: &str, name: &str, value: u32| {
        field(label, &html! { input name=(name) value=(value) inputmode="numeric"; }, "")
    };
    let current = config.schedule.as_str();
    let schedules = html! {
        select name="schedule" {
            (local(current, &config.time_zone, now).option(current, true))
            @for cron in SCHEDULES { @if cron != current { (local(cron, &config.time_zone, now).option(cron, false)) } }
        }
    };
    html! {
        @if is_first {
            .cluster-fields {
                (field("Back up", &schedules, ""))
                (optional("Or a cron expression", "cron", "", ""))
                (optional("Time zone", "time_zone", &config.time_zone, "The schedule follows this zone. Times are shown in your own."))
            }
        }
        .cluster-fields { (number("Newest backups to keep", "last", config.keep_last)) (number("Daily backups to keep", "daily", config.keep_daily)) }
        .cluster-fields { (number("Weekly backups to keep", "weekly", config.keep_weekly)) (number("Monthly backups to keep", "monthly", config.keep_monthly)) }
    }
}

fn given(cx: &Context, name: &str) -> Option<String> {
    cx.form.required(name).ok().map(str::to_owned)
}

fn request(cx: &Context) -> Result<BackupSetupRequest> {
    let text = |name: &str| given(cx, name).unwrap_or_default();
    let number = |name: &str| given(cx, name).map(|_| cx.form.number::<u32>(name)).transpose();
    let target = BackupTargetForm {
        kind: text("kind"),
        server: text("server"),
        path: text("path"),
        user: text("user"),
        secret: cx.form.get("secret").to_owned().into(),
        private_key: text("private_key").into(),
        host_key: text("host_key"),
        region: text("region"),
        certificates: text("ca"),
        append_only: cx.form.flag("append_only"),
    };
    let settings = BackupConfigRequest {
        key: given(cx, "key").or_else(|| given(cx, "new_key")),
        schedule: given(cx, "cron").or_else(|| given(cx, "schedule")),
        time_zone: given(cx, "time_zone"),
        keep_last: number("last")?,
        keep_daily: number("daily")?,
        keep_weekly: number("weekly")?,
        keep_monthly: number("monthly")?,
        ..BackupConfigRequest::default()
    };
    Ok(BackupSetupRequest { target, settings })
}

pub(super) async fn test(cx: &Context) -> Result<Outcome> {
    let body = json!(request(cx)?);
    let call = v1::test_backup_setup().given(&[("target", cx.form.get("target"))]).body(&body);
    let tested = cx.api.call(call).await.map_err(plain)?;
    if !tested.has_repository && given(cx, "key").is_some() {
        return Err(UiError::invalid(format!("{} holds no backups.", tested.url))
            .hint("Check the directory or bucket. To start new backups, clear the recovery key."));
    }
    // A repeated test shows the same key, which the user may have saved already.
    let shown = given(cx, "new_key").filter(|_| given(cx, "key").is_none());
    let key = shown.unwrap_or_else(|| tested.new_key.reveal().to_owned());
    let result = html! {
        p.cluster-name { "Wrote and read a file in " code { (tested.url) } "." }
        @if tested.has_repository { p { "It holds backups, which the recovery key opens. They are kept." } }
        @if !tested.new_host_key.is_empty() {
            p.cluster-name { "Saving trusts the host key " code { (tested.new_host_key) } ". Compare it with your provider’s." }
        }
    };
    Ok(Outcome::show(html! {
        .stack data-widget="reveal" {
            input type="hidden" name="new_key" value=(key);
            input type="hidden" name="new_host_key" value=(tested.new_host_key);
            (notice(Tone::Good, "The target works", &result))
            @if !tested.warnings.is_empty() { (notice(Tone::Warning, "Risks", &paragraphs(&tested.warnings))) }
            @if key.is_empty() {
                .buttons { button.button.primary formaction=(URL) { "Use this target" } }
            } @else {
                (recovery_key(&key, &tested.url))
            }
        }
    }))
}

fn recovery_key(key: &str, url: &str) -> Markup {
    let sheet = format!(
        "Recovery key of your stead backups:\n\n{key}\n\nThis command rebuilds a lost server on a new host. \
         It also needs the target's login, if it has one.\n\nstead backup restore -all {}\n",
        ShellQuoted(url)
    );
    let download = format!("data:text/plain;charset=utf-8,{}", link::escape(&sheet));
    html! {
        .stack.tight id="recovery-key" {
            h3 { "Save your recovery key" }
            p {
                "Without it, the backups cannot be restored after the loss of this server. It is shown only now. "
                "Keep it in a password manager, together with the target’s address and login."
            }
            (command(key))
            .buttons {
                a.button href=(download) download="stead-recovery-key.txt" { (Icon::DOWNLOAD) "Download" }
                button.button.primary formaction=(URL) { "I saved the key: turn on backups" }
            }
        }
    }
}

pub(super) async fn save(cx: &Context) -> Result<Outcome> {
    let mut request = request(cx)?;
    request.target.host_key =
        given(cx, "host_key").or_else(|| given(cx, "new_host_key")).unwrap_or_default();
    let call = v1::set_up_backups().given(&[("target", cx.form.get("target"))]).body(&request);
    let saved = cx.api.call(call).await.map_err(plain)?;
    let warning = saved
        .warnings
        .first()
        .map(|it| format!(" {}.", format::capitalize(it)))
        .unwrap_or_default();
    let next =
        if cx.form.flag("next") { link::local(cx.form.get("next")) } else { Section::BACKUPS.url };
    Ok(Outcome::done(format!("Saved the backup settings.{warning}")).then_go(next))
}

/// Removes one target, or all without a name.
pub(super) async fn remove(cx: &Context) -> Result<Outcome> {
    let call = v1::remove_backup_target().given(&[("target", cx.form.get("target"))]);
    cx.api.call(call).await.map_err(plain)?;
    Ok(Outcome::done("No further backups go there. The existing ones are kept."))
}
