//! Fuzzes DNS query parsing. Every response must parse, echo the query ID and fit the query's size
//! limit.

use stead_client::discovery::dns::consul::{self, ConsulName, Target};
use stead_client::discovery::dns::{Domain, Instance, Transport, answer, question};

fn consul_name(packet: &[u8]) {
    let question::Disposition::Own(mut question) = question::read(packet, &Domain::consul()) else {
        return;
    };
    let (name, tag) = match ConsulName::of(&question) {
        Some(ConsulName::Service { name, tag, .. }) => (name, tag),
        Some(ConsulName::Node { name, .. }) => (name, None),
        Some(ConsulName::Address(address)) => (address.to_string(), None),
        None => return,
    };
    // The queried name doubles as catalog data, which may be any text.
    let entry = |address: &str| {
        let mut entry = stead_model::consul::ServiceEntry::default();
        (entry.node.node, entry.node.address) = (name.clone(), address.to_owned());
        entry.service.tags.extend(tag.clone());
        entry
    };
    let entries = [entry("192.0.2.1"), entry("fd00::1"), entry(&name)];
    let targets = Target::of_service(&entries, tag.as_deref());
    assert_eq!(targets.len(), entries.len());
    for known in [None, Some(&targets[..]), Some(&[])] {
        let limit = question.limit(Transport::Udp);
        let Some(answer) = answer::encode(&consul::answer(&mut question, known), limit) else {
            continue;
        };
        assert!(answer.len() <= usize::from(limit));
        assert_eq!(answer[..2], packet[..2]);
    }
}

pub(crate) fn run(packet: &[u8]) {
    consul_name(packet);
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
}
