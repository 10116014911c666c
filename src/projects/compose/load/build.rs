//! The paths and defaults of a service's `build`.

use super::context::Context;
use super::node::Node;
use super::normalize;
use crate::Diagnostic;

/// Holds the directory of the file until the files are merged, because another may set `context`.
const DEFAULT_CONTEXT: &str = "default context";

fn resolve(cx: &Context<'_>, node: &mut Node) -> Result<(), Diagnostic> {
    let is_local = |text: &&str| {
        !text.contains("://")
            && !["git@", "github.com/", "service:"].iter().any(|it| text.starts_with(it))
    };
    if let Some(text) = node.as_str().filter(is_local) {
        let path = normalize::path(cx, if text.is_empty() { "." } else { text });
        node.value = path.map_err(|expected| node.invalid("context", &expected))?;
    }
    Ok(())
}

/// Makes the local contexts of one file absolute.
pub(super) fn contexts(cx: &mut Context<'_>, node: &mut Node) -> Result<(), Diagnostic> {
    node.set_default(DEFAULT_CONTEXT, ".");
    for key in ["context", DEFAULT_CONTEXT] {
        node.get_mut(key).map_or(Ok(()), |context| resolve(cx, context))?;
    }
    let more = node.get_mut("additional_contexts").and_then(Node::map_mut);
    more.into_iter().flatten().try_for_each(|(_, context)| resolve(cx, context))
}

/// Applies the defaults to a merged service.
pub(super) fn complete(service: &mut Node) -> Result<(), Diagnostic> {
    let Some(build) = service.get_mut("build").filter(|it| it.map().is_some()) else {
        return Ok(());
    };
    if let Some(context) =
        build.remove(DEFAULT_CONTEXT).filter(|_| build.get("context").is_none_or(Node::is_null))
    {
        build.set("context", context);
    }
    if build.str("dockerfile_inline").is_none() {
        build.set_default("dockerfile", "Dockerfile");
    } else if let Some(file) = build.get("dockerfile") {
        let error =
            Diagnostic::error(&file.key, "`dockerfile` cannot be used with `dockerfile_inline`");
        return Err(error.with_hint("remove one of the two"));
    }
    Ok(())
}
