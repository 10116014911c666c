//! Converts the keys for the life cycle of a service's containers to `meta`.

use stead_model::container::hooks::{Command, Hooks, MAX_HOOKS, Word};
use stead_model::container::{EXPOSE_META, HOOKS_META, NAME_META, RESTART_META};

use super::Context;
use super::container::given;
use super::hcl::Value;
use super::values::{SECRET_LABEL, Values};
use crate::Text;
use crate::project::{Key, Part, RestartCondition, Service};

pub(super) fn meta(
    cx: &mut Context<'_>,
    service: &Service,
    values: &mut Values,
) -> Vec<(String, Value)> {
    let [pre_start, post_start, pre_stop] =
        ["pre_start", "post_start", "pre_stop"].map(|kind| commands(cx, service, kind, values));
    let hooks =
        Some(Hooks { pre_start, post_start, pre_stop }).filter(|it| *it != Hooks::default());
    let is_always =
        service.restart.as_ref().is_some_and(|it| it.condition == RestartCondition::Always);
    let exposed = service.expose.iter();
    let exposed: Vec<_> =
        exposed.map(|(it, protocol)| format!("{}-{}/{protocol:?}", it.first, it.last)).collect();
    let entries = [
        (EXPOSE_META, (!exposed.is_empty()).then(|| exposed.join(",").to_lowercase())),
        (NAME_META, given(service.container_name.as_ref()).map(str::to_owned)),
        (RESTART_META, is_always.then(|| "always".to_owned())),
        (HOOKS_META, hooks.and_then(|hooks| serde_json::to_string(&hooks).ok())),
    ];
    entries.into_iter().filter_map(|(key, value)| Some((key.to_owned(), value?.into()))).collect()
}

fn commands(
    cx: &mut Context<'_>,
    service: &Service,
    kind: &str,
    values: &mut Values,
) -> Vec<Command> {
    let list = service.key(kind);
    if list.items().count() > MAX_HOOKS {
        let message = format!("`{kind}` can have at most {MAX_HOOKS} hooks");
        cx.error(&list.location(), message, "combine them in a script");
    }
    let mut commands = Vec::new();
    for hook in list.items().take(MAX_HOOKS) {
        let command = command(hook, values);
        let mut refuse = |message: &str, hint| cx.error(&hook.location(), message, hint);
        if kind != "pre_start" && command.args.is_empty() {
            refuse("the hook has no `command`", "add it");
        }
        if command.work_dir.as_ref().is_some_and(|dir| !dir.starts_with('/')) {
            refuse("`working_dir` must be absolute", "start it with `/`");
        }
        if hook.get("per_replica").flag() {
            refuse("`per_replica` is not supported, as in Docker Compose", "remove it");
        }
        if command.privileged && !service.privileged && kind == "pre_start" {
            refuse(
                "a `pre_start` hook has the privileges of its service",
                "use a privileged service of its own, with `depends_on`",
            );
        }
        commands.push(command);
    }
    commands
}

fn command(hook: Key<'_>, values: &mut Values) -> Command {
    let string = |name: &str| hook.get(name).string().filter(|text| !text.is_empty());
    let (args, env) = (hook.get("command").texts(), hook.get("environment").text_map());
    Command {
        args: args.iter().map(|text| word(text, values.hides_word(text), values)).collect(),
        env: env
            .iter()
            .map(|(name, text)| {
                (name.clone(), word(text, values.hides_variable(name, text), values))
            })
            .collect(),
        user: string("user"),
        work_dir: string("working_dir"),
        privileged: hook.get("privileged").flag(),
        image: string("image"),
    }
}

/// Keeps values from variables, passwords, and text that resembles a reference, out of the job.
fn word(text: &Text, is_hidden: bool, values: &mut Values) -> Word {
    if !is_hidden
        && text.parts().iter().all(|part| matches!(part, Part::Literal(it) if !it.contains("${")))
    {
        return Word::Literal(text.as_str().to_owned());
    }
    values.is_referenced = true;
    Word::Secret { secret: format!("{SECRET_LABEL}.{}", values.store("hook", text.as_str())) }
}
