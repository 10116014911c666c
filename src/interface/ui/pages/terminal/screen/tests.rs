//! Tests of the screen, through the frames that a browser would get.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::{Value, json};

use super::*;

fn screen(output: &str) -> Screen {
    let mut screen = Screen::new(Size { cols: 10, rows: 3 }).unwrap();
    screen.feed(output.as_bytes());
    screen
}

fn frame(screen: &mut Screen) -> Value {
    serde_json::from_str(&screen.frame()).unwrap()
}

fn text(row: &Value) -> String {
    row[1].as_array().unwrap().iter().map(|run| run[0].as_str().unwrap()).collect()
}

#[test]
fn a_frame_has_only_the_changed_rows() {
    let mut screen = screen("a\r\nb");
    assert_eq!(frame(&mut screen)["rows"].as_array().unwrap().len(), 3);
    assert!(!screen.has_changed());
    screen.feed(b"\x1b[1;31;48;2;1;2;3mc\x1b[?1h\x1b[?2004h");
    let frame = frame(&mut screen);
    assert_eq!(
        frame["rows"],
        json!([[1, [false, [["b", 0, null, null], ["c", 1, 1, 0x0101_0203]]]]])
    );
    assert_eq!(frame["cursor"], json!([2, 1, true]));
    assert!(frame["applicationKeys"] == true && frame["bracketedPaste"] == true);
}

#[test]
fn characters_take_the_cells_that_programs_expect() {
    for (output, expected, column) in [
        ("e\u{301}\u{302}x", "e\u{301}\u{302}x", 2),
        ("界\u{fe0f}x", "界x", 3),
        ("\u{301}\u{10_0000}", "\u{fffd}", 1),
        ("123456789e\u{301}", "123456789e\u{301}", 9),
        ("\x1b(0lq\x1b(B-\x1b[2b", "┌─---", 5),
    ] {
        let frame = frame(&mut screen(output));
        assert_eq!(
            (text(&frame["rows"][0][1]).as_str(), &frame["cursor"][0]),
            (expected, &json!(column))
        );
    }
}

#[test]
fn queries_get_the_state_at_their_position() {
    let mut screen = screen("");
    assert_eq!(screen.feed(b"ab\x1b[6n\r\n\x1b[999;999H\x1b["), "\x1b[1;3R");
    assert_eq!(screen.feed(b"6n[6n\x1b[c\x1b]2;title\x07\x1b[21t"), "\x1b[3;10R\x1b[?1;2c");
}

#[test]
fn a_flood_sends_its_last_rows_when_it_ends() {
    let mut screen = screen("");
    for number in 0..3_000 {
        screen.feed(format!("{number}\r\n").as_bytes());
    }
    assert_eq!(frame(&mut screen)["scrollback"], json!([]));
    assert!(screen.has_changed());
    let after = frame(&mut screen);
    let rows = after["scrollback"].as_array().unwrap();
    assert_eq!((rows.len(), &after["clear"]), (scrollback::MAX_ROWS, &json!(true)));
    assert_eq!(text(rows.last().unwrap()), "2997");
}

#[test]
fn skipping_changes_nothing_and_stops_at_an_escape() {
    let lines = (0..3_000).map(|number| number.to_string()).collect::<Vec<_>>().join("\r\n");
    let output = format!("{lines}\x1b[1m{lines}").into_bytes();
    let (mut whole, mut skipping) = (screen("$ "), screen("$ "));
    let skipped = skipping.skippable(&output);
    assert!((1_000..lines.len()).contains(&skipped), "{skipped}");
    whole.feed(&output[..lines.len()]);
    skipping.feed(&output[skipped..lines.len()]);
    assert_eq!(whole.last_frame(), skipping.last_frame());
    assert_eq!(screen("\x1b[").skippable(&output), 0);
}

#[test]
fn sizes_are_clamped() {
    let mut screen = screen("界");
    screen.resize(Size { cols: 0, rows: usize::MAX });
    assert_eq!(screen.size(), Size { cols: 2, rows: 200 });
}

/// Text, controls and escape sequences with extreme parameters.
fn output() -> impl Strategy<Value = Vec<u8>> {
    let text = "(\x1b\\[\\??(0|1|2|4|6|7|1049|65535|99999)?(;[0-9])?[@A-Za-z`]|\x1b[78McDEH(#\\]P]|\
                [\r\n\t\x07\x08\x0e\x0f]|[a8\"界\u{301}])";
    let piece = prop_oneof![8 => text.prop_map(String::into_bytes), 1 => any::<u8>().prop_map(|byte| vec![byte])];
    prop::collection::vec(piece, 0..60).prop_map(|pieces| pieces.concat())
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn any_output_and_size_give_valid_frames(parts in prop::collection::vec((any::<[u8; 2]>(), output()), 1..5)) {
        let parts: Vec<Vec<u8>> = parts.iter().map(|(size, output)| [size.as_slice(), output].concat()).collect();
        fuzz(&parts.join(&0));
    }

    #[test]
    fn splitting_the_output_changes_nothing(output in output()) {
        let (mut whole, mut split) = (screen(""), screen(""));
        let replies: String = output.iter().map(|byte| split.feed(&[*byte])).collect();
        prop_assert_eq!(whole.feed(&output), replies);
        prop_assert_eq!(whole.last_frame(), split.last_frame());
    }
}
