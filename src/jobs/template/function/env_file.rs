//! Functions that access the task's environment and files. Pure: no I/O, clock or randomness.

use super::{Call, Function, Outcome, check_length, checked_text, fixed, variadic};
use crate::dependency::{Dependency, DependencyStatus};
use crate::go::Type::{Any, Text};
use crate::go::Value;

pub(super) const FUNCTIONS: &[Function] = &[
    fixed(&["env"], &[Text], |call| checked_text(variable(call)?.unwrap_or_default())),
    fixed(&["mustEnv"], &[Text], |call| match variable(call)? {
        Some(value) if !value.is_empty() => checked_text(value),
        _ => Err(format!("required environment variable {} is empty", call.text(0)?)),
    }),
    fixed(&["envOrDefault"], &[Text, Text], |call| match variable(call)? {
        Some(value) => checked_text(value),
        None => Ok(call.value(1).clone()),
    }),
    fixed(&["file"], &[Text], file),
    variadic(&["plugin"], &[], Any, |_| Err("plugins are not supported".to_owned())),
    variadic(&["writeToFile"], &[Text, Text, Text, Text], Text, write_to_file),
];

/// Maximum number of files that `writeToFile` may create in one render.
const MAX_SIDE_FILES: usize = 100;

fn variable(call: &mut Call<'_, '_>) -> Result<Option<String>, String> {
    call.functions.reads.record(Dependency::Environment, DependencyStatus::Known);
    Ok(call.functions.source.environment(call.text(0)?))
}

fn file(call: &mut Call<'_, '_>) -> Outcome {
    let path = call.text(0)?;
    if path.is_empty() {
        return checked_text("");
    }
    let result = call.functions.source.file(path);
    let content = call.functions.read(Dependency::File(path.to_owned()), result)?;
    content.map_or_else(|| Ok(Value::text("")), checked_text)
}

/// Implements `writeToFile path user group mode [flags]
/// content`, where the flags are `append` and `newline`.
///
/// Files are written only after a complete render, so `append` extends the content from the same
/// render.
fn write_to_file(call: &mut Call<'_, '_>) -> Outcome {
    let (path, user, group, mode) = (call.text(0)?, call.text(1)?, call.text(2)?, call.text(3)?);
    let last = call.values.len().checked_sub(1).filter(|last| *last >= 4);
    let Some(last) = last else {
        return Err("missing content: expected it as the last argument".to_owned());
    };
    let (mut appends, mut adds_newline) = (false, false);
    for at in 4..last {
        for flag in call.text(at)?.split(',').map(str::trim).filter(|flag| !flag.is_empty()) {
            match flag {
                "append" => appends = true,
                "newline" => adds_newline = true,
                unknown => {
                    return Err(format!(
                        "invalid flag \"{unknown}\": expected \"append\" or \"newline\""
                    ));
                }
            }
        }
    }
    let mode = match mode {
        "" => 0o644,
        text => u32::from_str_radix(text, 8).map_err(|_| {
            format!("invalid permissions \"{text}\": expected an octal mode such as \"0644\"")
        })?,
    };
    let content = call.bytes(last);
    let files = &mut call.functions.files;
    let existing = files.iter().position(|file| file.path == path);
    let mut file = existing.map(|at| files.remove(at)).filter(|_| appends).unwrap_or_default();
    if files.len() >= MAX_SIDE_FILES {
        return Err(format!("cannot write more than {MAX_SIDE_FILES} files"));
    }
    (file.path, file.mode) = (path.to_owned(), mode);
    file.owner = (user.to_owned(), group.to_owned());
    check_length(file.content.len().saturating_add(content.len()))?;
    file.content.extend_from_slice(content);
    file.content.extend(adds_newline.then_some(b'\n'));
    files.push(file);
    Ok(Value::text(""))
}
