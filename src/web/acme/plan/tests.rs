//! Runs the planner against a simulated CA and clock.

use proptest::prelude::*;
use stead_routes::acme_settings::{
    Api, LETS_ENCRYPT, LETS_ENCRYPT_STAGING, Provider, Secret, Zone,
};
use stead_routes::routes::{Claim, WantedName};
use stead_routes::table::KeyPair;

use super::*;
use crate::challenges::{Addresses, Listeners};
use crate::explain::Problem;
use crate::names;
use crate::stored::{Proof, Renewal, Request};

const START: i64 = 1_800_000_000;
const NAME: &str = "a.example.com";

#[derive(Default)]
struct World {
    planner: Planner,
    inputs: Inputs,
    findings: Findings,
    now: i64,
    /// The CA's response to every order, or `None` to issue.
    error: Option<OrderError>,
    suggested: Option<i64>,
    /// Seconds since the start, name and number of challenges of each attempt.
    attempts: Vec<(i64, String, usize)>,
}

impl World {
    fn new(names: &[&str]) -> Self {
        let mut world = Self { now: START, ..Self::default() };
        world.inputs.settings.directory = Some(LETS_ENCRYPT.to_owned());
        world.inputs.settings.challenges = ChallengeKind::ALL.to_vec();
        world.findings.listeners = Listeners { http: true, tls: true, ..Listeners::default() };
        world.resolve("203.0.113.2");
        for name in names {
            world.want(name, "default", "web");
        }
        world
    }

    fn want(&mut self, name: &str, namespace: &str, job: &str) {
        let (name, namespace, job) = (name.to_owned(), namespace.to_owned(), job.to_owned());
        let claim = Claim { host: name.clone(), namespace: namespace.clone(), job: job.clone() };
        self.inputs.claims.push(claim);
        self.inputs.wanted.push(WantedName { name, namespace, job, covers: Vec::new() });
    }

    fn resolve(&mut self, addresses: &str) {
        let all = addresses.split_whitespace().map(|it| it.parse().unwrap()).collect();
        self.findings.addresses = Some(Addresses { all, is_public_view: true });
    }

    fn add_zone(&mut self, wildcard: bool, namespaces: &[&str]) {
        self.inputs.settings.zones = vec![Zone {
            name: "example.com".to_owned(),
            provider: Provider::Script(Vec::new()),
            wildcard,
            namespaces: namespaces.iter().map(ToString::to_string).collect(),
            propagation_timeout: std::time::Duration::ZERO,
        }];
    }

    fn fail_validations(&mut self) {
        let problem = Problem { kind: "connection".to_owned(), detail: String::new() };
        self.error = Some(OrderError::Invalid(problem));
    }

    fn request(&mut self, if_due: bool) {
        let request = Request { name: NAME.to_owned(), if_due };
        self.inputs.stored.requests.insert(NAME.to_owned(), request);
    }

    fn run(&mut self, seconds: i64) {
        let (end, mut steps) = (self.now + seconds, 0);
        loop {
            let step = self.planner.step(&self.inputs, self.now);
            steps += 1;
            assert!(steps < 1000, "the planner does not settle: {step:?}");
            if step.actions.is_empty() {
                assert!(step.wake_at.is_none_or(|at| at > self.now), "{step:?}");
                let Some(at) = step.wake_at.filter(|at| *at <= end) else { break };
                (self.now, steps) = (at, 0);
            }
            for (name, action) in step.actions {
                let outcome = self.perform(&name, action);
                self.planner.finish(&name, outcome, self.now);
            }
        }
        self.now = end;
    }

    fn perform(&mut self, name: &str, action: Action) -> Outcome {
        let mut outcome = Outcome::Done;
        let stored = &mut self.inputs.stored;
        let progress = match action {
            Action::Save(progress) => Some(progress),
            Action::Accept(progress) => stored.requests.remove(name).and(progress),
            Action::Remove => {
                stored.issued.remove(name);
                stored.progress.remove(name).and(None)
            }
            Action::CleanUp(_) => stored.pending.remove(name).and(None),
            Action::IssueLocal(progress) => {
                self.issue(name, Source::Local, "");
                Some(progress)
            }
            Action::FetchRenewal(certificate, progress) => {
                outcome = Outcome::FetchAgain(self.now + 6 * HOUR);
                let renewal = |at| Some(Renewal { serial: certificate.serial, at });
                self.suggested.take().map(|at| Progress { renewal: renewal(at), ..progress })
            }
            Action::Probe => {
                let record = format!("_acme-challenge.{}", names::base(name));
                return Outcome::Probed(Findings { record, ..self.findings.clone() });
            }
            Action::Order(attempt) => {
                let kind = attempt.challenges[0];
                self.attempts.push((self.now - START, name.to_owned(), attempt.challenges.len()));
                Some(if let Some(error) = self.error.clone() {
                    attempt.failed(&[(kind, error)], self.now)
                } else {
                    let new = self.issue(name, Source::Acme, &attempt.progress.directory);
                    attempt.succeeded(kind, &new, self.now)
                })
            }
        };
        self.inputs.stored.progress.extend(progress.map(|it| (name.to_owned(), it)));
        outcome
    }

    fn issue(&mut self, name: &str, source: Source, directory: &str) -> Certificate {
        let certificate = Certificate {
            name: name.to_owned(),
            pair: KeyPair {
                names: vec![name.to_owned()],
                chain: String::new(),
                key: String::new(),
            },
            source,
            directory: directory.to_owned(),
            issuer: String::new(),
            serial: self.attempts.len().to_string(),
            not_before: self.now,
            not_after: self.now + 90 * DAY,
        };
        self.inputs.stored.issued.insert(name.to_owned(), certificate.clone());
        certificate
    }

    fn times(&self) -> Vec<i64> {
        self.attempts.iter().map(|attempt| attempt.0).collect()
    }

    fn issued(&self) -> Vec<&str> {
        self.inputs.stored.issued.keys().map(String::as_str).collect()
    }

    fn problem(&self, name: &str) -> String {
        self.inputs.stored.status(name, self.now).problem.map(|it| it.message).unwrap_or_default()
    }
}

#[test]
fn certificates_are_renewed_by_lifetime_suggestion_request_and_change_of_ca() {
    let mut world = World::new(&[NAME, "nas.lan"]);
    world.run(61 * DAY);
    assert_eq!(world.times(), [0, 60 * DAY]);
    assert_eq!(world.inputs.stored.issued["nas.lan"].not_before, START + 60 * DAY);
    world.suggested = Some(START + 62 * DAY);
    world.run(2 * DAY);
    world.request(true);
    world.run(DAY);
    world.request(false);
    world.run(DAY);
    world.inputs.settings.directory = Some(LETS_ENCRYPT_STAGING.to_owned());
    world.run(DAY);
    assert_eq!(world.times()[2..], [62 * DAY, 64 * DAY, 65 * DAY]);
}

#[test]
fn nothing_is_ordered_until_the_name_can_validate() {
    let mut world = World::new(&[NAME]);
    for (addresses, expected) in [("", "no address"), ("192.168.1.2", "private address")] {
        world.resolve(addresses);
        world.run(MINUTE);
        assert!(world.problem(NAME).contains(expected), "{}", world.problem(NAME));
    }
    world.resolve("198.51.100.7");
    world.findings.listeners = Listeners::default();
    world.run(MINUTE);
    assert!(world.problem(NAME).contains("does not hold port 80 or 443"));
    assert!(world.attempts.is_empty());
    world.findings.listeners.tls = true;
    world.run(20);
    assert_eq!((world.issued(), world.problem(NAME)), (vec![NAME], String::new()));
}

#[test]
fn a_dns_change_ends_the_backoff_but_nothing_ends_retry_after() {
    let mut world = World::new(&[NAME]);
    world.fail_validations();
    world.run(3 * HOUR);
    let until = world.now + DAY;
    world.error = Some(OrderError::Throttled { until, detail: String::new() });
    world.resolve("203.0.113.3");
    world.run(5 * MINUTE);
    assert_eq!(world.attempts.len(), 5);
    world.error = None;
    world.resolve("203.0.113.4");
    world.request(false);
    world.run(HOUR);
    assert!(world.problem(NAME).contains("rate limit applies until"));
    world.run(DAY);
    assert_eq!(world.times()[5..], [until - START]);
}

#[test]
fn a_name_whose_addresses_rotate_is_rarely_ordered() {
    let mut world = World::new(&[NAME]);
    world.fail_validations();
    for number in 0..2 * 24 * 12 {
        world.resolve(&format!("203.0.113.{}", number % 250));
        world.run(5 * MINUTE);
    }
    assert_eq!(world.times().iter().filter(|at| **at >= DAY).count(), 8);
}

#[test]
fn a_corrected_token_ends_the_backoff() {
    let mut world = World::new(&[NAME]);
    world.add_zone(false, &[]);
    world.error = Some(OrderError::Setup(Failure::new("invalid token", "")));
    for token in ["wrong", "wrong", "right"] {
        let api = Api { endpoint: String::new(), token: Secret::Text(token.to_owned()) };
        world.inputs.settings.zones[0].provider = Provider::Hetzner(api);
        world.run(10);
    }
    assert_eq!(world.times(), [0, 20]);
}

#[test]
fn a_certificate_outlives_its_route_for_thirty_days() {
    let mut world = World::new(&[NAME]);
    world.run(DAY);
    let wanted = std::mem::take(&mut world.inputs.wanted);
    world.run(29 * DAY);
    world.inputs.wanted = wanted;
    world.run(DAY);
    world.inputs.wanted.clear();
    let proof = Proof::Txt { record: String::new(), value: String::new() };
    world.inputs.stored.pending.insert(NAME.to_owned(), Pending { name: NAME.to_owned(), proof });
    world.run(29 * DAY);
    assert_eq!((world.issued(), world.times()), (vec![NAME], vec![0]));
    world.run(DAY);
    assert_eq!(world.inputs.stored, Stored::default());
}

#[test]
fn one_job_cannot_use_up_the_limits() {
    let mut world = World::new(&[]);
    (10..40).for_each(|number| world.want(&format!("a{number}.example.com"), "default", "many"));
    world.want("z.example.com", "default", "other");
    world.run(MINUTE);
    assert_eq!(world.attempts.len(), budget::MAX_NEW_NAMES_PER_JOB + 1);
    assert!(world.issued().contains(&"z.example.com"));
    assert!(world.problem("a39.example.com").contains("20 new certificates per job"));
    world.now += 7 * DAY;
    world.run(MINUTE);
    assert_eq!(world.issued().len(), 31);
}

#[test]
fn a_failed_wildcard_is_retried_and_publishes_no_name() {
    let errors = [
        OrderError::Invalid(Problem::default()),
        OrderError::Rejected(Problem::default()),
        OrderError::Unreachable(String::new()),
        OrderError::Setup(Failure::new("the provider is down", "wait")),
    ];
    for error in errors {
        for (is_shared, has_expired) in [(true, false), (true, true), (false, false), (false, true)]
        {
            let mut world = World::new(&[if is_shared { NAME } else { "*.example.com" }]);
            world.inputs.wanted[0].covers.extend((!is_shared).then(|| NAME.to_owned()));
            world.add_zone(is_shared, &[]);
            if has_expired {
                world.run(MINUTE);
                world.now += 100 * DAY;
            }
            world.error = Some(error.clone());
            world.run(HOUR);
            world.error = None;
            world.run(DAY);
            assert!(world.attempts.iter().all(|it| it.1 == "*.example.com"), "{error:?}");
            assert_eq!(world.inputs.stored.status(NAME, world.now).state.as_str(), "valid");
        }
    }
}

#[test]
fn a_published_name_is_renewed_while_its_wildcard_fails() {
    let mut world = World::new(&[NAME]);
    world.run(MINUTE);
    world.add_zone(true, &[]);
    world.inputs.settings.challenges = vec![ChallengeKind::Http];
    world.want("b.example.com", "default", "web");
    world.run(MINUTE);
    world.now += 70 * DAY;
    world.run(MINUTE);
    assert_eq!((world.issued(), world.attempts.len()), (vec![NAME], 2));
}

#[test]
fn a_wildcard_that_the_configuration_rules_out_yields_to_single_names() {
    let world_with = |prepare: fn(&mut World)| {
        let mut world = World::new(&["*.example.com"]);
        world.inputs.wanted[0].covers = vec![NAME.to_owned()];
        prepare(&mut world);
        world.run(MINUTE);
        world
    };
    let world = world_with(|_| ());
    assert!(world.issued() == [NAME] && world.problem("*.example.com").contains("no DNS provider"));
    let world = world_with(|world| world.add_zone(false, &["other"]));
    assert!(world.issued() == [NAME] && world.problem("*.example.com").contains("may not use"));
    let world = world_with(|world| {
        world.add_zone(false, &[]);
        world.want("b.example.com", "other", "web");
    });
    assert_eq!(world.issued(), [NAME, "b.example.com"]);
    assert!(world.problem("*.example.com").contains("another namespace"));

    let mut world = world_with(|world| world.add_zone(false, &[]));
    world.want("b.example.com", "other", "web");
    world.run(61 * DAY);
    assert_eq!((world.issued(), world.attempts.len()), (vec!["*.example.com", "b.example.com"], 4));

    let world = world_with(|world| {
        world.add_zone(true, &[]);
        world.want("b.example.com", "other", "web");
        world.want("example.com", "other", "web");
    });
    assert_eq!(world.issued(), ["*.example.com", "example.com"]);
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 16,
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn restarts_do_not_change_the_backoff(uptimes in prop::collection::vec(1..HOUR, 0..20)) {
        let mut world = World::new(&[NAME]);
        world.fail_validations();
        for uptime in uptimes {
            world.run(uptime);
            world.planner = Planner::default();
        }
        world.run(START + 2 * DAY - world.now);
        prop_assert_eq!(world.times(), [0, MINUTE, 11 * MINUTE, 111 * MINUTE, 111 * MINUTE + DAY]);
        let validations: Vec<_> = world.attempts.iter().map(|attempt| attempt.2).collect();
        prop_assert_eq!(validations, [2, 1, 1, 2, 2]);
    }

    #[test]
    fn changing_addresses_cause_few_orders(pauses in prop::collection::vec(1..MINUTE, 50)) {
        let mut world = World::new(&[NAME]);
        world.fail_validations();
        for (number, pause) in pauses.into_iter().enumerate() {
            world.resolve(&format!("203.0.113.{number}"));
            world.run(pause);
        }
        prop_assert_eq!(world.attempts.len(), MAX_EARLY_ORDERS);
    }
}
