//! Fuzzes DNS query parsing. Every response must parse, echo the query ID and fit the query's size
//! limit.
#![no_main]

use libfuzzer_sys::fuzz_target;
use stead_client::discovery::dns::{Domain, Instance, Transport, answer, question};

fuzz_target!(|packet: &[u8]| {
    let domain = Domain::parse("stead").unwrap();
    let instance = |address: &str| Instance { address: address.to_owned(), port: 80 };
    let many: Vec<_> = (0..200).map(|n| instance(&format!("192.0.2.{n}"))).collect();
    let few = [instance("fd00::1"), instance("db.example.com"), instance("no name")];
    match question::read(packet, &domain) {
        question::Disposition::Noise => {}
        question::Disposition::Refused(answer) | question::Disposition::Foreign(answer) => {
            drop(answer::encode(&answer, u16::MAX));
        }
        question::Disposition::Own(question) => {
            for known in [None, Some(&many[..]), Some(&few[..]), Some(&[])] {
                let answer = question.answer(&domain, known);
                let limit = question.limit(Transport::Udp);
                let Some(answer) = answer::encode(&answer, limit) else { continue };
                assert!(answer.len() <= usize::from(limit));
                assert_eq!(answer[..2], packet[..2]);
                assert!(matches!(question::read(&answer, &domain), question::Disposition::Noise));
            }
        }
    }
});
