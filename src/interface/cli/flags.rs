//! Rewrites Go-style flags into the form that clap parses.
//!
//! Go accepts one dash or two and `-flag=true`, and does not bundle single letters. Below
//! `compose` and `exec`, a word that is no long flag may bundle them as in Docker: `-it`, `-t5`.
//!
//! Pure: no I/O, clock or randomness.

use clap::{Arg, Command};

/// Rewrites `args` (program name first) for `program`: `-detach` becomes `--detach`, `-var=a=b`
/// becomes `--var=a=b`, and `-f` is unchanged. For a switch, `=true` is dropped and `=false` drops
/// the switch. Arguments after `--`, and a trailing command to execute, are unchanged.
pub(super) fn rewrite(args: impl IntoIterator<Item = String>, program: &Command) -> Vec<String> {
    let mut args = args.into_iter();
    let mut out: Vec<String> = args.next().into_iter().collect();
    let (mut command, mut positionals) = (program, 0);
    let mut bundles = false;
    while let Some(arg) = args.next() {
        if arg == "--" {
            out.push(arg);
            break;
        }
        if !is_flag(&arg) {
            if let Some(found) = command.find_subcommand(&arg) {
                bundles |= matches!(found.get_name(), "compose" | "exec");
                command = found;
            } else if command
                .get_positionals()
                .nth(positionals)
                .is_some_and(Arg::is_trailing_var_arg_set)
            {
                out.extend(["--".to_owned(), arg]);
                break;
            } else {
                positionals += 1;
            }
            out.push(arg);
            continue;
        }
        let name = arg.trim_start_matches('-');
        let (key, value) = name.split_once('=').map_or((name, None), |(k, v)| (k, Some(v)));
        // The root command's flags are global.
        let mut known = command.get_arguments().chain(program.get_arguments());
        let known = known.find(|flag| is_named(flag, key));
        if let Some(last) = bundle_end(&arg, command).filter(|_| bundles && known.is_none()) {
            out.push(arg);
            if last == BundleEnd::NeedsValue {
                out.extend(args.next());
            }
            continue;
        }
        let is_switch = known.is_some_and(|flag| !flag.get_action().takes_values());
        match value {
            Some("true" | "1") if is_switch => out.push(dashed(key)),
            Some("false" | "0") if is_switch => {}
            Some(value) => out.push(format!("{}={value}", dashed(key))),
            None => {
                out.push(dashed(key));
                if known.is_some_and(takes_next) {
                    out.extend(args.next());
                }
            }
        }
    }
    out.extend(args);
    out
}

#[derive(PartialEq, Eq)]
enum BundleEnd {
    Complete,
    /// The next argument is the value of the last flag.
    NeedsValue,
}

/// Returns `None` unless `arg` is short flags of `command`, of which the last may have a value.
fn bundle_end(arg: &str, command: &Command) -> Option<BundleEnd> {
    let mut letters = arg.strip_prefix('-')?.chars();
    while let Some(letter) = letters.next() {
        let flag = command.get_arguments().find(|flag| flag.get_short() == Some(letter))?;
        if takes_next(flag) {
            return match letters.as_str() {
                "" => Some(BundleEnd::NeedsValue),
                // A mistyped long flag, such as `-purge`, must not select another project.
                value if matches!(letter, 'p' | 'f') && value.starts_with(char::is_alphabetic) => {
                    None
                }
                _ => Some(BundleEnd::Complete),
            };
        }
    }
    Some(BundleEnd::Complete)
}

fn is_flag(arg: &str) -> bool {
    arg.strip_prefix('-').and_then(|name| name.chars().next()).is_some_and(|c| !c.is_ascii_digit())
}

fn dashed(key: &str) -> String {
    if key.chars().count() == 1 { format!("-{key}") } else { format!("--{key}") }
}

/// Whether `key` is the flag's long name, short name or an alias.
pub(super) fn is_named(flag: &Arg, key: &str) -> bool {
    let aliases = flag.get_all_aliases().unwrap_or_default();
    flag.get_long() == Some(key)
        || aliases.contains(&key)
        || flag.get_short().is_some_and(|short| key.chars().eq([short]))
}

/// Whether the flag consumes the next argument as its value.
fn takes_next(flag: &Arg) -> bool {
    flag.get_action().takes_values() && flag.get_num_args().is_none_or(|n| n.min_values() > 0)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::rewrite;
    use crate::Cli;

    fn rewritten(text: &str) -> String {
        rewrite(text.split(' ').map(str::to_owned), &Cli::command()).join(" ")
    }

    /// One join token in 64 starts with a dash, because tokens are base64url.
    #[test]
    fn a_join_token_may_start_with_a_dash() {
        for line in ["stead setup -join 10.0.0.1 -token -Qx", "stead agent -join-token -Qx"] {
            Cli::command().try_get_matches_from(rewritten(line).split(' ')).unwrap();
        }
    }

    #[test]
    fn single_dash_flags_are_rewritten() {
        assert_eq!(
            rewritten("stead job run -detach -var a=b x.hcl"),
            "stead job run --detach --var a=b x.hcl"
        );
        assert_eq!(rewritten("stead alloc logs -f -n 5 ab"), "stead alloc logs -f -n 5 ab");
        assert_eq!(
            rewritten("stead job run -detach=true -verbose=false x"),
            "stead job run --detach x"
        );
        assert_eq!(
            rewritten("stead job run -hcl2-strict=false x"),
            "stead job run --hcl2-strict=false x"
        );
        assert_eq!(
            rewritten("stead job run -unheard-of=false x"),
            "stead job run --unheard-of=false x",
            "unknown flags are left for clap to reject"
        );
    }

    #[test]
    fn only_compose_and_exec_bundle_short_flags() {
        assert_eq!(rewritten("stead exec -it web sh"), "stead exec -it web -- sh");
        assert_eq!(rewritten("stead compose ps -qa -all"), "stead compose ps -qa --all");
        assert_eq!(rewritten("stead compose ps -ap -qa"), "stead compose ps -ap -qa");
        assert_eq!(rewritten("stead compose down -purge"), "stead compose down --purge");
        assert_eq!(rewritten("stead alloc logs -fn 5"), "stead alloc logs --fn 5");
    }

    #[test]
    fn exec_command_is_not_rewritten() {
        assert_eq!(
            rewritten("stead alloc exec -task t ab ls -la"),
            "stead alloc exec --task t ab -- ls -la"
        );
        assert_eq!(rewritten("stead alloc exec ab -- ls -la"), "stead alloc exec ab -- ls -la");
        assert_eq!(
            rewritten("stead alloc exec -job web ls -la"),
            "stead alloc exec --job web -- ls -la"
        );
        assert_eq!(
            rewritten("stead exec -address a -namespace exec ab ls -la"),
            "stead exec --address a --namespace exec ab -- ls -la"
        );
    }
}
