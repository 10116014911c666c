//! The step `Copy`: everything before the commit. It may be dropped at any point.

use std::path::PathBuf;

use stead_http::node_api::NodeApiResult;
use stead_operation::feature::Operation as _;
use stead_operation::feature::jobs::stop_allocs;
use stead_sys::clock;
use stead_sys::error::Error;
use stead_transfer::passes;
use stead_update::feature::release_images;

use super::claims::Placement;
use super::images::Pulls;
use super::run::{Run, millis_since};
use super::{images, jobs, plan, relay, undo_images};
use crate::feature::protocol::Action;

/// Returns once the jobs are stopped and only the destination offers the verified data.
pub(crate) async fn run(run: &mut Run<'_>) -> NodeApiResult<()> {
    let (cx, store) = (run.cx, run.store);
    run.report(&format!("pulling images on {}", run.journal.view.to), 0);
    images::prepare(&Pulls::new(cx, store, &run.journal)).await?;
    let (source, target) = (run.remote(&run.journal.source), run.remote(&run.journal.target));
    if let Err(error) = undo_images::transfer(source, target, &run.journal.jobs()).await {
        let warning = format!("an undo may lack an earlier image: {}", error.text);
        run.journal.view.warnings.push(warning);
    }
    let has_data = !run.journal.items.is_empty();
    let total_bytes = if has_data { begin(run).await? } else { 0 };
    if has_data {
        converge(run, total_bytes).await?;
    }
    run.report("checking the jobs", 0);
    // A task may have restarted with another image during the copy.
    let pins = images::prepare(&Pulls::new(cx, store, &run.journal)).await?;
    release_images(&cx.updates, &run.remote(&run.journal.target).lookup()?).await;
    plan::check_unchanged(cx, store, &run.journal).await?;
    cx.backups.engine.mute(&run.lease()).await;
    jobs::place(store, &run.journal, Placement::Nowhere).await?;
    if jobs::has_batch_runs(&store.0.state(), &run.journal) {
        run.report("waiting for batch jobs to complete", 0);
        jobs::await_batch_runs(store, &run.journal).await?;
        if has_data {
            converge(run, total_bytes).await?;
        }
        plan::check_placement(store, &run.journal)?;
    }
    if !pins.is_empty() {
        run.journal.pins = pins;
        run.journal.save(store).await?;
    }
    run.report("stopping the jobs", 0);
    run.stopped = Some(clock::monotonic());
    let journal = &run.journal;
    stop_allocs(store, |state| jobs::on_source(state, journal)).await?;
    if has_data { finish(run, total_bytes).await } else { Ok(()) }
}

/// Starts the workers, and returns the size of the data.
async fn begin(run: &mut Run<'_>) -> NodeApiResult<u64> {
    let (journal, items) = (&run.journal, run.journal.items.clone());
    run.report("measuring the data", 0);
    let sizes: Vec<u64> = run.remote(&journal.source).call(Action::Send(items.clone())).await?;
    let total_bytes = sizes.iter().fold(0_u64, |sum, size| sum.saturating_add(*size));
    run.report(&format!("creating the volumes on {}", journal.view.to), 0);
    let receive = Action::Receive {
        items,
        sizes,
        overwrite: journal.request.overwrite,
        no_trash: journal.no_trash,
    };
    let paths: Vec<PathBuf> = run.remote(&journal.target).call(receive).await?;
    for (item, path) in run.journal.items.iter_mut().zip(paths) {
        item.target_path = path;
    }
    Ok(total_bytes)
}

async fn pass(run: &mut Run<'_>, is_final: bool) -> NodeApiResult<u64> {
    let (source, target) = (run.remote(&run.journal.source), run.remote(&run.journal.target));
    let started = clock::monotonic();
    let bytes = relay::pass(source, target, is_final, &run.live).await?;
    let (view, millis) = (&mut run.journal.view, millis_since(started));
    tracing::info!(id = %view.id, bytes, millis, "move completed a pass");
    view.sent_bytes = view.sent_bytes.saturating_add(bytes);
    if view.copy_millis == 0 {
        view.copy_millis = millis;
    }
    Ok(bytes)
}

/// Copies while the jobs run, until the difference is small or stops shrinking.
async fn converge(run: &mut Run<'_>, total_bytes: u64) -> NodeApiResult<()> {
    let mut sent = Vec::new();
    while passes::needs_another(&sent) {
        let phase = match sent.len() {
            0 => "copying while the jobs run".to_owned(),
            done => format!("copying the changes, pass {}", done + 1),
        };
        run.report(&phase, total_bytes);
        sent.push(pass(run, false).await?);
        // The digest is of no use yet, but the final one needs only the later changes.
        run.report("reading the copy back", 0);
        run.remote(&run.journal.target).call::<String>(Action::Verify).await?;
    }
    Ok(())
}

async fn finish(run: &mut Run<'_>, total_bytes: u64) -> NodeApiResult<()> {
    let items = run.journal.items.clone();
    run.report("copying the final changes", total_bytes);
    run.remote(&run.journal.source).call::<()>(Action::Hold(items.clone())).await?;
    if !run.journal.seals.is_empty() {
        let (time, _) = run.remote(&run.journal.source).scan(Vec::new()).await?;
        run.journal.seals.iter_mut().filter(|it| it.time == 0).for_each(|it| it.time = time);
    }
    run.journal.view.final_bytes = pass(run, true).await?;
    run.report("verifying the copy", 0);
    let (source, target) = (run.remote(&run.journal.source), run.remote(&run.journal.target));
    let (here, there) = tokio::try_join!(
        source.call::<String>(Action::Verify),
        target.call::<String>(Action::Verify)
    )?;
    if here != there {
        let hint = "check that no other process writes either, and that the destination's file \
                    system stores owners and modes";
        return Err(Error::internal("the copy differs from the source").hint(hint).into());
    }
    run.report("handing the volumes over", 0);
    tokio::try_join!(source.call::<()>(Action::Park(items)), target.call::<()>(Action::Activate))?;
    Ok(())
}
