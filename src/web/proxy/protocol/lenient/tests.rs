use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::hpack::{Table, Text, integer, literal, read_integer};
use super::{Http1, Http2, Lenient, escape, repair_all};

const SLOPPY: &str = "GET /?\" HTTP/1.1\r\nA: b\r\n\tc\r\n\r\n";
const REPAIRED: &str = "GET /?%22 HTTP/1.1\r\nA: b c\r\n\r\n";

#[test]
fn nothing_is_repaired_after_ambiguous_framing() {
    for rest in [
        "Content-Length: 0\r\nContent-Length: 1\r\n\r\n",
        "Content-Length: +0\r\n\r\n",
        "Content-Length: 0\r\n 1\r\n\r\n",
        "Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
        "Transfer-Encoding:\r\n chunked\r\n\r\n",
        "Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n",
        "Transfer-Encoding: chunked\r\n\r\n0\r\nA: b\n\r\n",
        "A: b\r\n Content-Length: 1\r\n\r\n",
        "A: b\r\n \r\n\r\n",
        "Host:\r\n a\r\n\r\n",
    ] {
        let input = format!("POST / HTTP/1.1\r\n{rest}{SLOPPY}");
        assert_eq!(repair_all::<Http1>(input.as_bytes(), 7).unwrap(), input.as_bytes(), "{rest}");
    }
}

#[tokio::test]
async fn the_bytes_after_an_upgrade_are_repaired_only_once_it_is_declined() {
    const HEAD: &str = "GET / HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: tcp\r\n\r\n";
    let input = [HEAD, SLOPPY].concat();
    for size in 1..=input.len() {
        assert_eq!(repair_all::<Http1>(input.as_bytes(), size).unwrap(), input.as_bytes());
    }
    let mut stream = Lenient::<_, Http1>::new(tokio::io::join(input.as_bytes(), tokio::io::sink()));
    let (mut head, mut rest) = ([0; HEAD.len()], String::new());
    stream.read_exact(&mut head).await.unwrap();
    stream.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await.unwrap();
    stream.read_to_string(&mut rest).await.unwrap();
    assert_eq!(rest, REPAIRED);
}

fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, u8::try_from(payload.len()).unwrap(), kind, flags, 0, 0, 0, 1][..], payload].concat()
}

#[test]
fn a_padded_and_continued_block_is_framed_again() {
    let (preface, data) = (vec![0; 24], frame(0, 0, &frame(1, 4, b"\x04\x02/<")));
    let split = [frame(1, 0x29, b"\x02prior\x44\x02/\0\0"), frame(9, 4, b"<")].concat();
    let input = [preface.clone(), split, data.clone()].concat();
    let expected = [preface, frame(1, 0x25, b"prior\x04\x04/%3C"), data].concat();
    for size in 1..input.len() {
        assert_eq!(repair_all::<Http2>(&input, size).unwrap(), expected);
    }
    // Without the scanner, hyper would resolve later indexes to other headers.
    assert_eq!(repair_all::<Http2>(&[input, frame(1, 4, b"\x04")].concat(), 9), None);
}

/// The static index of a name, and a value.
type Field = (usize, Vec<u8>);

fn insert(table: &mut Vec<Field>, field: Field) {
    table.insert(0, field);
    while table.iter().map(|(_, value)| value.len() + 37).sum::<usize>() > 4096 {
        table.pop();
    }
}

/// Uses the dynamic table and the Huffman code wherever possible.
fn encode(table: &mut Vec<Field>, field: &Field) -> Vec<u8> {
    if let Some(age) = table.iter().position(|it| it == field) {
        return integer(0x80, 0x7f, 62 + age);
    }
    let name = table.iter().rposition(|it| it.0 == field.0).map_or(field.0, |age| 62 + age);
    let mut value = Vec::new();
    httlib_huffman::encode(&field.1, &mut value).unwrap();
    insert(table, field.clone());
    [integer(0x40, 0x3f, name), integer(0x80, 0x7f, value.len()), value].concat()
}

fn decode(table: &mut Vec<Field>, mut input: &[u8]) -> Field {
    let mask = [0x7f, 0x3f].into_iter().find(|mask| input[0] > *mask).unwrap_or(0x0f);
    let index = read_integer(&mut input, mask).unwrap();
    let mut field = if index < 62 { (index, Vec::new()) } else { table[index - 62].clone() };
    if mask != 0x7f {
        field.1 = Text::read(&mut input, 0x7f).unwrap().decode(&mut Vec::new()).unwrap().to_vec();
    }
    if mask == 0x3f {
        insert(table, field.clone());
    }
    field
}

#[test]
fn references_to_a_long_path_cannot_fill_the_memory() {
    let block = [literal(0x44, &[b'<'; 4000]), vec![0xbe; 1000]].concat();
    assert_eq!(Table::default().repair(&block), None);
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(64) })]

    #[test]
    fn heads_are_repaired_and_bodies_are_not(
        bodies in prop::collection::vec((1..900_usize, any::<bool>()), 1..5),
        size in prop_oneof![9..40_usize, 40..50_000_usize],
    ) {
        let (mut input, mut expected) = (String::new(), String::new());
        for (count, is_chunked) in bodies {
            let (body, length) = (SLOPPY.repeat(count), SLOPPY.len() * count);
            let rest = if is_chunked {
                format!("transfer-encoding: Chunked\n\n{length:x};a\r\n{body}\r\n0\r\nA: b\r\n\r\n")
            } else {
                format!("Content-Length: {length}\r\n\r\n{body}\r\n")
            };
            input.extend(["PUT / HTTP/1.1\r\n", &rest, SLOPPY]);
            expected.extend(["PUT / HTTP/1.1\r\n", &rest, REPAIRED]);
        }
        prop_assert!(repair_all::<Http1>(input.as_bytes(), size) == Some(expected.into_bytes()));
    }

    #[test]
    fn every_index_keeps_its_meaning(
        fields in prop::collection::vec((any::<bool>(), "/[ab<]{0,3}", 0..200_usize), 0..400),
    ) {
        let (mut client, mut table, mut server) = (Vec::new(), Table::default(), Vec::new());
        for (is_path, text, dice) in fields {
            let value = text.repeat([1500, 300, 50].get(dice).copied().unwrap_or(1)).into_bytes();
            let field = (if is_path { 4 } else { 50 }, value);
            let block = encode(&mut client, &field);
            let expected = escape(&field.1).filter(|_| is_path).unwrap_or(field.1);
            prop_assert_eq!(decode(&mut server, &table.repair(&block).unwrap()), (field.0, expected));
        }
    }
}
