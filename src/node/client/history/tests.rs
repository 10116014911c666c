use std::collections::BTreeMap;
use std::fs;

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::format::{
    CPU, Encoder, Frame, MAGIC, MEMORY, NETWORK_IN, Sample, Source, Values, stored_name,
};
use super::store::{MAX_SEGMENT_BYTES, MAX_SEGMENTS};
use super::*;

/// The start of an hour.
const T0: u64 = 500_000 * 3_600;

fn task(alloc: &str, namespace: &str, job: &str) -> Source {
    Source {
        alloc: alloc.to_owned(),
        task: "app".to_owned(),
        namespace: namespace.to_owned(),
        job: stored_name(job),
        group: "web".to_owned(),
        limits: [100_000, 64, 0],
        ..Source::default()
    }
}

fn memory(bytes: u64) -> Values {
    let mut values = Values::default();
    values[MEMORY] = Some(bytes);
    values
}

/// Returns a sample of the node that ends `offset` seconds after [`T0`].
fn node(offset: u64, bytes: u64) -> Sample {
    Sample { time: T0 + offset, duration: 15, rows: vec![(Source::default(), memory(bytes))] }
}

fn job(namespace: &str, id: &str) -> Selection {
    Selection::Job { namespace: namespace.to_owned(), id: id.to_owned() }
}

/// Returns the series of the minute after [`T0`].
fn minute(dir: &Path, selection: Selection, points: u64) -> Value {
    read(dir, selection, Window::new(T0 + 60, 60, points)).finish(T0 + 60, 15)["Series"].take()
}

fn sizes(dir: &Path) -> Vec<u64> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().metadata().unwrap().len()).collect()
}

/// Decodes a segment without a query, and returns its samples and the length of its intact part.
fn decode(segment: &[u8]) -> (Vec<Sample>, u64) {
    let (mut samples, mut sources) = (Vec::new(), Vec::new());
    let intact = store::scan(segment, |payload| {
        let frame = Frame::decode(payload).unwrap();
        sources.truncate(frame.first_slot);
        sources.extend(frame.sources.clone());
        let (time, duration) = (frame.time, frame.duration);
        let rows = frame.map(|(slot, row)| (sources[slot].clone(), row.values())).collect();
        samples.push(Sample { time, duration, rows });
    });
    (samples, intact.unwrap())
}

#[test]
fn a_job_continues_through_a_deployment_and_stays_in_its_namespace() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = Writer::new(dir.path().to_owned());
    let mut busy = memory(10);
    (busy[CPU], busy[NETWORK_IN]) = (Some(1_500), Some(7));
    let (old, new) = ((task("a", "prod", "shop"), busy), (task("b", "prod", "shop"), memory(20)));
    let other = (task("c", "test", "shop"), memory(900));
    let rows = [vec![old.clone()], vec![old, new.clone()], vec![new.clone()], vec![new]];
    for (offset, mut rows) in [15, 30, 45, 60].into_iter().zip(rows) {
        rows.push(other.clone());
        writer.append(Sample { rows, ..node(offset, 0) }).unwrap();
    }
    let shop = minute(dir.path(), job("prod", "shop"), 4);
    assert_eq!((&shop[0]["Task"], &shop[0]["NetworkIn"]), (&json!(""), &json!([7, 7, null, null])));
    assert_eq!(shop[1]["Memory"], json!([10, 30, 20, 20]));
    assert_eq!(shop[1]["CPU"], json!([1.5, 1.5, null, null]));
    assert_eq!(shop[1]["Latest"], json!({ "Memory": 20 }));
    assert_eq!(shop[1]["Limit"], json!({ "CPU": 100.0, "Memory": 64 }));
    let averaged = minute(dir.path(), job("prod", "shop"), 1);
    assert_eq!(
        (&averaged[1]["Memory"], &averaged[1]["Peak"]["Memory"]),
        (&json!([20]), &json!(30))
    );
    assert_eq!(minute(dir.path(), Selection::Alloc("a".to_owned()), 4)[1]["Latest"], json!({}));
    assert_eq!(minute(dir.path(), job("*", "shop"), 4), json!([]));
    let summary = minute(dir.path(), Selection::Summary, 1);
    assert_eq!([&summary[0]["Memory"], &summary[1]["Memory"]], [&json!([20]), &json!([900])]);
}

#[test]
fn launched_jobs_and_long_ids_are_found() {
    let dir = tempfile::tempdir().unwrap();
    let (long, overlong) = ("ü".repeat(200), "x".repeat(3_000));
    let child = Source { parent: "backup".to_owned(), ..task("a", "n", "backup/periodic-1") };
    let sources = [child, task("b", "n", &long), task("c", "n", &overlong)];
    let rows = sources.into_iter().zip([1, 2, 3].map(memory)).collect();
    Writer::new(dir.path().to_owned()).append(Sample { rows, ..node(60, 0) }).unwrap();
    let alias = stead_model::job_alias::alias(overlong.as_bytes()).unwrap();
    for (id, bytes) in
        [("backup", 1), ("backup/periodic-1", 1), (long.as_str(), 2), (alias.as_str(), 3)]
    {
        assert_eq!(minute(dir.path(), job("n", id), 1)[0]["Memory"], json!([bytes]), "{id}");
    }
    assert_eq!(minute(dir.path(), job("n", &format!("{long}x")), 1), json!([]));
}

#[test]
fn a_restart_after_a_torn_write_leaves_a_gap() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = Writer::new(dir.path().to_owned());
    writer.append(node(15, 1)).unwrap();
    writer.append(node(30, 2)).unwrap();
    let path = dir.path().join("500000.seg");
    let mut bytes = fs::read(&path).unwrap();
    bytes.truncate(bytes.len() - 2);
    bytes.extend([0; 4_096]);
    fs::write(&path, bytes).unwrap();
    Writer::new(dir.path().to_owned()).append(node(60, 4)).unwrap();
    assert_eq!(minute(dir.path(), Selection::Node, 4)[0]["Memory"], json!([1, null, null, 4]));
}

#[test]
fn recording_continues_after_a_failed_write_or_an_unknown_version() {
    let root = tempfile::tempdir().unwrap();
    let dir = root.path().join("history");
    let mut writer = Writer::new(dir.clone());
    writer.append(node(15, 1)).unwrap();
    fs::remove_dir_all(&dir).unwrap();
    assert!(writer.append(node(30, 2)).is_err());
    writer.append(node(45, 3)).unwrap();
    assert_eq!(minute(&dir, Selection::Node, 4)[0]["Memory"], json!([null, null, 3, null]));
    fs::write(dir.join("500000.seg"), "steadUH9 and more").unwrap();
    assert_eq!(minute(&dir, Selection::Node, 4), json!([]));
    writer.append(node(60, 4)).unwrap();
    assert_eq!(minute(&dir, Selection::Node, 4)[0]["Memory"], json!([null, null, null, 4]));
}

#[test]
fn clock_jumps_neither_add_values_up_nor_erase_the_history() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = Writer::new(dir.path().to_owned());
    let at = |time: u64| Sample { time, ..node(0, 9) };
    for sample in [node(15, 10), node(30, 10), at(60), at(2 * T0), node(30, 20)] {
        writer.append(sample).unwrap();
    }
    assert_eq!(minute(dir.path(), Selection::Node, 4)[0]["Memory"], json!([10, 15, null, null]));
    for hour in 1..=100 {
        writer.append(node(hour * 3_600 + 15, hour)).unwrap();
        assert!(sizes(dir.path()).len() <= MAX_SEGMENTS);
    }
    let day = read(dir.path(), Selection::Node, Window::new(T0 + 100 * 3_600 + 15, 86_400, 24));
    assert_eq!(day.finish(0, 15)["Series"][0]["Memory"], json!((77..=100).collect::<Vec<u64>>()));
}

#[test]
fn many_short_allocations_lower_the_resolution_but_cover_the_hour() {
    let dir = tempfile::tempdir().unwrap();
    let mut writer = Writer::new(dir.path().to_owned());
    let (name, mut written) = ("n".repeat(256), Vec::new());
    let mut sample = |offset: u64, is_paced: bool| {
        if is_paced && !writer.has_space(T0 + offset) {
            return;
        }
        let mut sample = node(offset, 1);
        let row = |number| (task(&format!("{offset}-{number}"), &name, &name), memory(1));
        sample.rows.extend((0..600).map(row));
        writer.append(sample).unwrap();
        written.push(offset);
    };
    (15..3_600).step_by(15).for_each(|offset| sample(offset, true));
    (0..3).for_each(|_| sample(3_599, false));
    assert!(written.windows(2).all(|pair| pair[1] - pair[0] <= sampler::MAX_PERIOD.as_secs()));
    assert!(matches!(sizes(dir.path())[..], [size] if size <= MAX_SEGMENT_BYTES));
    let (samples, intact) = decode(&fs::read(dir.path().join("500000.seg")).unwrap());
    assert_eq!(intact, sizes(dir.path())[0]);
    assert!(samples.iter().all(|sample| sample.rows[0].0 == Source::default()));
}

#[test]
fn samples_are_aligned_to_the_interval() {
    let delay = |millis: u64| until_next_sample(Duration::from_millis(millis), 15).as_millis();
    assert_eq!([delay(30_002), delay(44_000), delay(44_990)], [14_998, 1_000, 15_010]);
}

fn samples() -> impl Strategy<Value = Vec<Sample>> {
    let source = ("[ab]", ".{0,3}", any::<bool>(), prop_oneof![Just(0), any::<u64>()]);
    let source = source.prop_map(|(alloc, job, host_network, limit)| Source {
        host_network,
        limits: [limit; 3],
        ..task(&alloc, "a", &job)
    });
    let rows = prop::collection::btree_map(source, any::<Values>(), 0..5);
    let sample = (0..200_u64, any::<u64>(), rows);
    let sample = sample.prop_map(|(time, duration, rows): (_, _, BTreeMap<_, _>)| Sample {
        time,
        duration,
        rows: rows.into_iter().collect(),
    });
    prop::collection::vec(sample, 1..6)
}

fn encode(samples: &[Sample]) -> Vec<u8> {
    let mut encoder = Encoder::default();
    let frames = samples.iter().flat_map(|sample| encoder.encode(sample.clone()));
    MAGIC.iter().copied().chain(frames).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 96, ..ProptestConfig::default() })]

    #[test]
    fn samples_survive_encoding(samples in samples()) {
        let segment = encode(&samples);
        prop_assert_eq!(decode(&segment), (samples, segment.len() as u64));
        fuzz::segment(&segment);
    }

    #[test]
    fn damage_loses_only_the_frames_from_there(
        samples in samples(),
        at in any::<prop::sample::Index>(),
        flipped in 1..=u8::MAX,
    ) {
        let mut segment = encode(&samples);
        let at = at.index(segment.len());
        let is_before = |count: &usize| encode(&samples[..*count]).len() <= at;
        let kept = (0..samples.len()).rfind(is_before).unwrap_or(0);
        prop_assert_eq!(&decode(&segment[..at]).0[..], &samples[..kept]);
        segment[at] ^= flipped;
        prop_assert_eq!(&decode(&segment).0[..], &samples[..kept]);
    }

    #[test]
    fn no_payload_causes_a_panic(bytes in prop::collection::vec(prop_oneof![0..4_u8, any::<u8>()], 0..80)) {
        fuzz::segment(&bytes);
    }

    #[test]
    fn a_constant_stays_constant_in_every_window(
        end in prop_oneof![T0..T0 + 700, any::<u64>()],
        range in 0..100_000_u64,
        points in 0..1_000_u64,
    ) {
        let (window, mut encoder) = (Window::new(end, range, points), Encoder::default());
        prop_assert!(window.hours().count() <= 50);
        let mut query = Query::new(Selection::Node, window);
        for offset in (15..600).step_by(15) {
            query.add(&encoder.encode(node(offset, 42))[format::FRAME_HEADER_BYTES..]);
        }
        let result = query.finish(end, 15);
        prop_assert!(result["Count"].as_u64().unwrap() <= points.clamp(1, 720));
        let values = result["Series"][0]["Memory"].as_array().cloned().unwrap_or_default();
        prop_assert!(values.iter().all(|value| value.is_null() || *value == 42));
    }
}
