//! The alerts about changes. They quote no error, which could contain a secret.

use stead_alert::{Alert, Event, job_subject};
use stead_api_client::v1;
use stead_feature::Caller;
use stead_plan::api::{Offer, Status};
use stead_plan::risk::{Decision, Origin, Risk};
use stead_plan::store::utc;
use stead_project::UserApi;
use stead_view::IngressStatus;

use crate::journal::Journal;
use crate::{Changes, Proposal, result};

/// Reports the risks of a change whose author could not be asked.
pub(crate) async fn of_risks(
    cx: &Changes,
    proposal: &Proposal,
    risks: &[Risk],
    decision: Decision,
) {
    let Some(part) = proposal.parts.first() else { return };
    let (namespace, name) = (&part.after.job.namespace, &part.after.job.id);
    let (title, action) = match (decision, proposal.origin) {
        (Decision::Hold, Origin::Commit) => (
            "is held",
            "To confirm it, deploy it manually.\nRun `stead git deploy -yes`.".to_owned(),
        ),
        (Decision::Hold, Origin::Update) => (
            "is held",
            format!("To confirm it, update manually.\nRun `stead job upgrade -yes {name}`."),
        ),
        (Decision::Hold, _) => ("is held", "Repeat the change, and confirm its risks.".to_owned()),
        _ => (
            "has a risk",
            format!(
                "If that was not intended, undo it. `x-stead-hold-risks: true` holds such changes.\n\
                 Run `stead undo {name}`."
            ),
        ),
    };
    let api = UserApi::new(cx, Caller::root(), "*");
    let status = api.send(v1::ingress().with("brief", "true").read_as::<IngressStatus>()).await;
    let link =
        status.unwrap_or_default().ui_origin().map(|it| format!("{it}/ui/{}", proposal.page));
    let lines: Vec<String> =
        risks.iter().map(|it| format!("{}.", it.message)).chain([action]).chain(link).collect();
    let subject = format!("change of {}", job_subject(namespace, name));
    let alert = Alert::new(
        Event::DeploymentFailed,
        &subject,
        &format!("A change of {name} {title}"),
        &lines.join("\n"),
    );
    // A held update is proposed again, with the same note.
    let id = if proposal.origin == Origin::Update { &part.after.note } else { &proposal.id };
    cx.backups.engine.alerts().notify(alert, id).await;
}

/// Reports the rollback of a change whose author may no longer be waiting.
pub(crate) async fn of_failure(cx: &Changes, journal: &Journal) {
    let Some(scope) = journal.scopes.first() else { return };
    let name = &scope.job;
    let title = if journal.progress.status == Status::Abandoned {
        format!("{name} is stopped, because its change could not be rolled back")
    } else if journal.progress.is_down {
        format!("{name} is down after the rollback of its change")
    } else {
        format!("The change of {name} was rolled back")
    };
    let action = match journal.progress.offer.filter(|_| journal.progress.is_down) {
        Some(Offer { version, time }) => format!(
            "The previous version fails on the data of the new one. An undo returns the data, and moves \
             the writes since {} to the trash.\nRun {}.",
            utc(time),
            result::undo_command(journal, version)
        ),
        None => format!("Its history has the cause.\nRun `stead history {name}`."),
    };
    let subject = format!("change of {}", job_subject(&scope.namespace, name));
    let alert = Alert::new(Event::DeploymentFailed, &subject, &title, &action);
    cx.backups.engine.alerts().notify(alert, &format!("{} failed", journal.progress.id)).await;
}
