//! The part of the profile in which a user changes the password and the second factor.

use maud::{Markup, html};
use serde::de::DeserializeOwned;
use serde_json::json;
use stead_api_client::{Call, v1};
use stead_view::account::{SecondFactorKey, User};

use super::qr;
use crate::context::Context;
use crate::error::Result;
use crate::html::{
    Action, Icon, Tone, badge, card, card_with, code, command, copy, dialog, facts, format,
    open_dialog,
};
use crate::link;
use crate::pages::login::password::{code_field, current_password, new_password, sentence};
use crate::response::Outcome;

/// ID of the element that shows the steps of turning the second factor on.
pub(in crate::pages) const STEPS: &str = "second-factor";

pub(in crate::pages) fn login_card(user: &User) -> Markup {
    // Password managers need the name.
    let current = html! {
        input hidden name="name" value=(user.name) autocomplete="username";
        (current_password("Current password"))
    };
    let (label, fields, action) = if user.second_factor {
        let fields =
            html! { (current) (code_field("From your authenticator app, or a recovery code.")) };
        (
            "Turn off second factor",
            fields,
            Action::new("Turn off", "/ui/profile/second-factor/remove"),
        )
    } else {
        let fields =
            html! { p { "Each login will also need a code from an authenticator app." } (current) };
        ("Add second factor", fields, Action::new("Continue", "/ui/profile/second-factor/start"))
    };
    let state = html! {
        @if user.second_factor {
            (badge(Tone::Good, "On")) " " span.muted { (format::count(user.recovery_codes, "recovery code")) " left" }
        } @else { "Off" }
    };
    let passwords =
        html! { p { "Your other sessions will end." } (current) (new_password("New password")) };
    let body = html! {
        (facts(&[("Name", html! { (user.name) }), ("Role", html! { (format::capitalize(&user.role)) }), ("Second factor", state)]))
        .buttons {
            (open_dialog("change-password", Icon::KEY, "Change password", true))
            (open_dialog("change-factor", Icon::SHIELD, label, true))
        }
    };
    html! {
        (card("Login", &body))
        (dialog("change-password", "Change your password", &passwords, &Action::new("Save password", "/ui/profile/password")))
        (dialog("change-factor", label, &fields, &action.target(STEPS)))
    }
}

async fn change<T: DeserializeOwned>(cx: &Context, call: Call<T>) -> Result<T> {
    let request = json!({
        "Password": cx.form.get("password"),
        "NewPassword": cx.form.get("new-password"),
        "Code": cx.form.get("code"),
        "Session": cx.session.key(),
    });
    cx.api.call(call.body(&request)).await.map_err(sentence)
}

pub(super) async fn change_password(cx: &Context) -> Result<Outcome> {
    change(cx, v1::set_password()).await?;
    Ok(Outcome::done("Changed your password, and ended your other sessions."))
}

pub(super) async fn start(cx: &Context) -> Result<Outcome> {
    let SecondFactorKey { name, key } = change(cx, v1::start_second_factor()).await?;
    let host = cx.host().split(':').next().unwrap_or_default();
    let account = link::escape(&format!("{name} ({host})"));
    let url = format!("otpauth://totp/stead:{account}?secret={}&issuer=stead", key.reveal());
    let body = html! {
        form.stack.tight.people-factor method="post" action="/ui/profile/second-factor/confirm" data-target=(STEPS) {
            p { "Scan this with an authenticator app, or enter the key there." }
            (qr::svg(&url, "Second-factor key to scan"))
            (command(key.reveal()))
            (code_field("The six digits that the app shows."))
            .form-error role="alert" {}
            .buttons { button.button.primary { "Turn on" } }
        }
    };
    Ok(Outcome::show(card("Confirm the second factor", &body)))
}

pub(super) async fn confirm(cx: &Context) -> Result<Outcome> {
    let codes = change(cx, v1::confirm_second_factor()).await?.join("\n");
    let body = html! {
        p { "The second factor is on. If you lose your phone, each of these replaces a code once. They are shown only now." }
        (code(&codes))
    };
    Ok(Outcome::show(card_with("Save your recovery codes", &copy(&codes), &body)))
}

pub(super) async fn remove(cx: &Context) -> Result<Outcome> {
    change(cx, v1::remove_second_factor()).await?;
    Ok(Outcome::done("Turned the second factor off.").then_go("/ui/profile"))
}
