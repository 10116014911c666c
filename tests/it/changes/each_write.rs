//! The real code of a change, interrupted at each of the leader's writes. Each test takes a share of them.

use super::run;

fn interrupt(arguments: &str) {
    if stead_testkit::require_program("strace") {
        run("each-write", arguments);
    }
}

#[test]
fn a_change_survives_a_restart_at_odd_writes() {
    interrupt("restart good 1 2");
}

#[test]
fn a_change_survives_a_restart_at_even_writes() {
    interrupt("restart good 2 2");
}

#[test]
fn a_rollback_survives_a_restart_at_odd_writes() {
    interrupt("restart bad 1 2");
}

#[test]
fn a_rollback_survives_a_restart_at_even_writes() {
    interrupt("restart bad 2 2");
}

#[test]
fn a_change_yields_to_a_down_or_refuses_it() {
    interrupt("down good 1 2");
}

#[test]
fn a_rollback_yields_to_a_down_or_refuses_it() {
    interrupt("down bad 2 2");
}
