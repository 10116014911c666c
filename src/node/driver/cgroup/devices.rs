//! Device access rules, and the BPF program that enforces them on cgroup v2.
//!
//! cgroup v2 has no device controller. Instead, a `CGROUP_DEVICE` program attached to the cgroup
//! runs on every open and mknod. The program loads the four fields of the request and tries each
//! rule in turn:
//!
//! ```text
//! r2 = kind   r3 = requested access   r4 = major   r5 = minor
//! rule: kind differs? access not a subset? major differs? minor differs? ──► next rule
//!       otherwise return 1
//! end:  return 0
//! ```
//!
//! Pure: no I/O, clock or randomness.

use serde::{Deserialize, Serialize};

/// Device node type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Kind {
    Block,
    Char,
}

impl Kind {
    /// Returns the `BPF_DEVCG_DEV_*` value.
    fn number(self) -> i32 {
        match self {
            Self::Block => 1,
            Self::Char => 2,
        }
    }
}

pub(crate) const MKNOD: i32 = 1;
pub(crate) const READ: i32 = 2;
pub(crate) const WRITE: i32 = 4;
const ALL: i32 = MKNOD | READ | WRITE;

/// An allow rule. Access that matches no rule is denied. `None` matches any number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Rule {
    pub kind: Kind,
    pub major: Option<u32>,
    pub minor: Option<u32>,
    /// Bitmask of [`MKNOD`], [`READ`] and [`WRITE`].
    pub access: i32,
}

impl Rule {
    const fn char(major: u32, minor: Option<u32>) -> Self {
        Self { kind: Kind::Char, major: Some(major), minor, access: ALL }
    }

    /// Parses Docker's form, such as `c 188:* rmw`. The type `a` gives a rule for each kind.
    pub(crate) fn parse(text: &str) -> Option<Vec<Self>> {
        let (kind, rest) = text.split_once(' ')?;
        let (numbers, letters) = rest.split_once(' ')?;
        let (major, minor) = numbers.split_once(':')?;
        let number = |text: &str| (text != "*").then(|| text.parse::<u32>()).transpose();
        let (major, minor) = (number(major).ok()?, number(minor).ok()?);
        let kinds: &[Kind] = match kind {
            "a" => &[Kind::Block, Kind::Char],
            "b" => &[Kind::Block],
            "c" => &[Kind::Char],
            _ => return None,
        };
        let rule = |kind: &Kind| Self { major, minor, ..Self::new(*kind, 0, 0, letters) };
        let is_valid = !letters.is_empty() && letters.chars().all(|c| "rwm".contains(c));
        is_valid.then(|| kinds.iter().map(rule).collect())
    }

    /// Whether it matches only video, sound, USB or GPU devices, which `devices` also grants.
    pub(crate) fn is_for_peripherals(&self) -> bool {
        self.kind == Kind::Char && matches!(self.major, Some(81 | 116 | 166 | 188 | 189 | 226))
    }

    /// Returns the permission letters.
    pub(crate) fn letters(&self) -> String {
        let all = [(READ, 'r'), (WRITE, 'w'), (MKNOD, 'm')].into_iter();
        all.filter(|(bit, _)| self.access & bit != 0).map(|(_, letter)| letter).collect()
    }

    /// Builds a rule from the jobspec's permission letters: `r`, `w` and `m`.
    pub(crate) fn new(kind: Kind, major: u32, minor: u32, letters: &str) -> Self {
        let bit = |letter, bit| if letters.contains(letter) { bit } else { 0 };
        let access = bit('m', MKNOD) | bit('r', READ) | bit('w', WRITE);
        Self { kind, major: Some(major), minor: Some(minor), access }
    }
}

/// Docker's default rules: any node can be created, but only the listed ones can be opened.
pub(crate) const STANDARD: [Rule; 12] = [
    Rule { kind: Kind::Char, major: None, minor: None, access: MKNOD },
    Rule { kind: Kind::Block, major: None, minor: None, access: MKNOD },
    Rule::char(1, Some(3)),    // null
    Rule::char(1, Some(5)),    // zero
    Rule::char(1, Some(7)),    // full
    Rule::char(1, Some(8)),    // random
    Rule::char(1, Some(9)),    // urandom
    Rule::char(5, Some(0)),    // tty
    Rule::char(5, Some(1)),    // console
    Rule::char(5, Some(2)),    // ptmx
    Rule::char(136, None),     // pts/*
    Rule::char(10, Some(200)), // net/tun; creating an interface still needs CAP_NET_ADMIN
];

/// An eBPF instruction (`struct bpf_insn` in linux/bpf.h).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
#[repr(C)]
pub(crate) struct Instruction {
    pub code: u8,
    /// Destination register in the low four bits, source register in the high four.
    pub registers: u8,
    pub offset: i16,
    pub immediate: i32,
}

pub(crate) const LOAD_WORD: u8 = 0x61;
const AND: u8 = 0x54;
const SHIFT_RIGHT: u8 = 0x74;
const COPY: u8 = 0xbc;
pub(crate) const JUMP_UNLESS_EQUAL: u8 = 0x55;
const JUMP_UNLESS_SAME: u8 = 0x5d;
pub(crate) const SET: u8 = 0xb7;
pub(crate) const EXIT: u8 = 0x95;

pub(crate) const fn op(code: u8, to: u8, from: u8, offset: i16, immediate: i32) -> Instruction {
    Instruction { code, registers: to | (from << 4), offset, immediate }
}

/// Builds a program that allows an access if any of `rules` matches.
pub(super) fn program(rules: &[Rule]) -> Vec<Instruction> {
    let mut program = vec![
        op(LOAD_WORD, 2, 1, 0, 0),
        op(COPY, 3, 2, 0, 0),
        op(AND, 2, 0, 0, 0xffff),
        op(SHIFT_RIGHT, 3, 0, 0, 16),
        op(LOAD_WORD, 4, 1, 4, 0),
        op(LOAD_WORD, 5, 1, 8, 0),
    ];
    for rule in rules {
        // A failed check jumps to the next rule.
        let mut checks = vec![op(JUMP_UNLESS_EQUAL, 2, 0, 0, rule.kind.number())];
        if rule.access != ALL {
            checks.push(op(COPY, 1, 3, 0, 0));
            checks.push(op(AND, 1, 0, 0, rule.access));
            checks.push(op(JUMP_UNLESS_SAME, 1, 3, 0, 0));
        }
        for (register, number) in [(4, rule.major), (5, rule.minor)] {
            if let Some(number) = number {
                checks.push(op(JUMP_UNLESS_EQUAL, register, 0, 0, number.cast_signed()));
            }
        }
        let length = checks.len();
        for (at, check) in checks.iter_mut().enumerate() {
            if check.code == JUMP_UNLESS_EQUAL || check.code == JUMP_UNLESS_SAME {
                // Skip the remaining checks and the two instructions that return 1.
                check.offset = i16::try_from(length - at - 1 + 2).unwrap_or(i16::MAX);
            }
        }
        program.extend(checks);
        program.push(op(SET, 0, 0, 0, 1));
        program.push(op(EXIT, 0, 0, 0, 0));
    }
    program.push(op(SET, 0, 0, 0, 0));
    program.push(op(EXIT, 0, 0, 0, 0));
    program
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// Interprets the program as the kernel would.
    fn run(program: &[Instruction], kind: i32, access: i32, major: u32, minor: u32) -> bool {
        let context = [(access << 16 | kind).cast_unsigned(), major, minor];
        let mut registers = [0_u32; 11];
        let mut at = 0;
        loop {
            let Instruction { code, registers: both, offset, immediate } = program[at];
            let (to, from) = (usize::from(both & 15), usize::from(both >> 4));
            let jump = |taken: bool| if taken { usize::try_from(offset).unwrap() } else { 0 };
            at += 1;
            match code {
                LOAD_WORD => registers[to] = context[usize::try_from(offset).unwrap() / 4],
                COPY => registers[to] = registers[from],
                AND => registers[to] &= immediate.cast_unsigned(),
                SHIFT_RIGHT => registers[to] >>= immediate,
                SET => registers[to] = immediate.cast_unsigned(),
                JUMP_UNLESS_EQUAL => at += jump(registers[to] != immediate.cast_unsigned()),
                JUMP_UNLESS_SAME => at += jump(registers[to] != registers[from]),
                EXIT => return registers[0] == 1,
                other => panic!("unknown instruction {other:#x}"),
            }
        }
    }

    fn allows(rules: &[Rule], kind: Kind, access: i32, major: u32, minor: u32) -> bool {
        rules.iter().any(|rule| {
            rule.kind == kind
                && access & rule.access == access
                && rule.major.is_none_or(|number| number == major)
                && rule.minor.is_none_or(|number| number == minor)
        })
    }

    #[test]
    fn the_standard_list_is_dockers() {
        let program = program(&STANDARD);
        assert!(run(&program, 2, READ | WRITE, 1, 3));
        assert!(run(&program, 2, READ, 136, 77));
        assert!(run(&program, 2, READ | WRITE, 10, 200));
        assert!(run(&program, 1, MKNOD, 8, 0));
        assert!(!run(&program, 1, READ, 8, 0));
        assert!(!run(&program, 2, READ, 1, 11));
    }

    fn rule() -> impl Strategy<Value = Rule> {
        let kind = prop_oneof![Just(Kind::Char), Just(Kind::Block)];
        (kind, proptest::option::of(0_u32..4), proptest::option::of(0_u32..4), 1..8)
            .prop_map(|(kind, major, minor, access)| Rule { kind, major, minor, access })
    }

    proptest! {
        #[test]
        fn program_matches_the_rules(
            rules in proptest::collection::vec(rule(), 0..6),
            char in any::<bool>(), access in 1..8, major in 0_u32..5, minor in 0_u32..5,
        ) {
            let kind = if char { Kind::Char } else { Kind::Block };
            prop_assert_eq!(
                run(&program(&rules), kind.number(), access, major, minor),
                allows(&rules, kind, access, major, minor)
            );
        }
    }
}
