//! TCP segmentation and coalescing for a TUN device with offloads.
//!
//! A frame is a `virtio_net_hdr` and an IP packet. The kernel passes up to 64 KiB of a connection as
//! one frame, and accepts such frames, so its TCP stack runs once for about 45 packets.
//!
//! Pure: no I/O, clock or randomness.

/// Size of `struct virtio_net_hdr`.
const HEADER_BYTES: usize = 10;
const MAX_PACKET_BYTES: usize = 65_535;
/// Size of a buffer for any frame or datagram.
pub(super) const MAX_FRAME_BYTES: usize = 66 * 1024;

const NEEDS_CHECKSUM: u8 = 1;
const GSO_NONE: u8 = 0;
const GSO_TCP_V4: u8 = 1;
const GSO_TCP_V6: u8 = 4;

const TCP: u8 = 6;
const FIN: u8 = 0x01;
const PSH: u8 = 0x08;
const ACK: u8 = 0x10;
const CWR: u8 = 0x80;
/// Offsets in the TCP header.
const SEQUENCE: usize = 4;
const FLAGS: usize = 13;
const CHECKSUM: usize = 16;

/// Adds `bytes` to a one's complement sum, in host byte order (RFC 1071).
fn sum(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<4>();
    let mut last = [0; 4];
    last[..rest.len()].copy_from_slice(rest);
    let widen = |word: &[u8; 4]| u64::from(u32::from_ne_bytes(*word));
    words.iter().map(widen).sum::<u64>() + widen(&last)
}

fn fold(mut sum: u64) -> u16 {
    loop {
        match u16::try_from(sum) {
            Ok(folded) => return folded,
            Err(_) => sum = (sum & 0xffff) + (sum >> 16),
        }
    }
}

fn put<const N: usize>(packet: &mut [u8], at: usize, bytes: [u8; N]) {
    packet[at..at + N].copy_from_slice(&bytes);
}

fn get<const N: usize>(packet: &[u8], at: usize) -> [u8; N] {
    std::array::from_fn(|index| packet[at + index])
}

/// Narrows a length that [`MAX_PACKET_BYTES`] bounds.
fn short(length: usize) -> u16 {
    u16::try_from(length).unwrap_or(u16::MAX)
}

/// Positions in a TCP packet, all within its bounds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Layout {
    is_ipv6: bool,
    tcp: usize,
    payload: usize,
}

impl Layout {
    fn new(packet: &[u8], tcp: usize) -> Option<Self> {
        let is_ipv6 = *packet.first()? >> 4 == 6;
        let payload = tcp + usize::from(*packet.get(tcp + 12)? >> 4) * 4;
        let is_valid = tcp >= if is_ipv6 { 40 } else { 20 } && payload >= tcp + 20;
        (is_valid && payload < packet.len()).then_some(Self { is_ipv6, tcp, payload })
    }

    /// Returns the layout of a plain data segment: no IP options, no fragment, no flag but ACK and PSH.
    fn of_data(packet: &[u8]) -> Option<Self> {
        let tcp = match *packet.first_chunk::<10>()? {
            [0x45, _, _, _, _, _, 0x40, 0, _, TCP] => 20,
            [version, _, _, _, _, _, TCP, ..] if version >> 4 == 6 => 40,
            _ => return None,
        };
        Self::new(packet, tcp).filter(|_| packet[tcp + FLAGS] & !PSH == ACK)
    }

    fn sequence(self, packet: &[u8]) -> u32 {
        u32::from_be_bytes(get(packet, self.tcp + SEQUENCE))
    }

    /// Updates the IP header for the packet's length, and sets the TCP checksum to the sum of the
    /// pseudo-header.
    fn seal_headers(self, packet: &mut [u8]) {
        let length = packet.len();
        let addresses = if self.is_ipv6 {
            put(packet, 4, short(length - 40).to_be_bytes());
            8..40
        } else {
            put(packet, 2, short(length).to_be_bytes());
            put(packet, 10, [0, 0]);
            let checksum = !fold(sum(&packet[..self.tcp]));
            put(packet, 10, checksum.to_ne_bytes());
            12..20
        };
        let [high, low] = short(length - self.tcp).to_be_bytes();
        let pseudo = fold(sum(&packet[addresses]) + sum(&[0, TCP, high, low]));
        put(packet, self.tcp + CHECKSUM, pseudo.to_ne_bytes());
    }

    /// Returns whether two segments have the same headers, apart from the fields that segmentation
    /// changes.
    fn is_same_flow(self, one: &[u8], other: &[u8]) -> bool {
        let Self { tcp, payload, .. } = self;
        let ip = if self.is_ipv6 { [0..4, 6..8, 8..40] } else { [0..2, 6..10, 12..20] };
        let tcp = [tcp..tcp + 4, tcp + 8..tcp + 13, tcp + 14..tcp + 16, tcp + 18..payload];
        ip.into_iter().chain(tcp).all(|range| one[range.clone()] == other[range])
    }
}

/// Replaces the sum of the pseudo-header at `field` with the checksum of the packet from `start`.
fn finish_checksum(packet: &mut [u8], start: usize, field: usize) {
    // In UDP, zero means that there is no checksum.
    let checksum = match !fold(sum(&packet[start..])) {
        0 => u16::MAX,
        checksum => checksum,
    };
    put(packet, field, checksum.to_ne_bytes());
}

/// Passes each IP packet of a frame to `emit`, with complete checksums. Drops a malformed frame.
/// `scratch` must be as large as the frame.
pub(super) fn split(frame: &mut [u8], scratch: &mut [u8], mut emit: impl FnMut(&[u8])) {
    let Some((header, packet)) = frame.split_first_chunk_mut::<HEADER_BYTES>() else { return };
    let [size, start, offset] =
        [4, 6, 8].map(|at| usize::from(u16::from_ne_bytes(get(&*header, at))));
    if header[1] == GSO_NONE {
        if header[0] & NEEDS_CHECKSUM != 0 {
            if start + offset + 2 > packet.len() {
                return;
            }
            finish_checksum(packet, start, start + offset);
        }
        return emit(packet);
    }
    let is_tcp = matches!(header[1], GSO_TCP_V4 | GSO_TCP_V6) && size > 0;
    let Some(layout) = Layout::new(packet, start).filter(|_| is_tcp) else { return };
    let (headers, payload) = packet.split_at(layout.payload);
    let (mut sequence, mut id) = (layout.sequence(headers), u16::from_be_bytes(get(headers, 4)));
    let count = payload.len().div_ceil(size);
    for (index, chunk) in payload.chunks(size).enumerate() {
        let segment = &mut scratch[..headers.len() + chunk.len()];
        segment[..headers.len()].copy_from_slice(headers);
        segment[headers.len()..].copy_from_slice(chunk);
        if !layout.is_ipv6 {
            put(segment, 4, id.to_be_bytes());
        }
        put(segment, start + SEQUENCE, sequence.to_be_bytes());
        if index > 0 {
            segment[start + FLAGS] &= !CWR;
        }
        if index + 1 < count {
            segment[start + FLAGS] &= !(FIN | PSH);
        }
        layout.seal_headers(segment);
        finish_checksum(segment, start, start + CHECKSUM);
        emit(segment);
        (sequence, id) = (sequence.wrapping_add(short(chunk.len()).into()), id.wrapping_add(1));
    }
}

/// Joins consecutive TCP segments of one connection into a frame.
///
/// The checksums of joined segments are not verified, because the tunnel has authenticated them.
#[derive(Debug, Default)]
pub(super) struct Coalescer {
    frame: Vec<u8>,
    /// Set while the frame holds a data segment.
    run: Option<Run>,
}

#[derive(Debug, Clone, Copy)]
struct Run {
    layout: Layout,
    /// Payload size of the first segment.
    segment_bytes: usize,
    next_sequence: u32,
}

impl Coalescer {
    /// Adds an IP packet, and passes finished frames to `emit`.
    pub(super) fn push(&mut self, packet: &[u8], emit: &mut impl FnMut(&[u8])) {
        let Some(layout) = Layout::of_data(packet) else {
            self.restart(packet, emit);
            return self.flush(emit);
        };
        let (payload, sequence) = (&packet[layout.payload..], layout.sequence(packet));
        let continued = self.run.filter(|run| {
            (run.layout, run.next_sequence) == (layout, sequence)
                && payload.len() <= run.segment_bytes
                && self.frame.len() + payload.len() <= HEADER_BYTES + MAX_PACKET_BYTES
                && layout.is_same_flow(&self.frame[HEADER_BYTES..], packet)
        });
        let flags = packet[layout.tcp + FLAGS];
        if continued.is_some() {
            self.frame.extend_from_slice(payload);
            self.frame[HEADER_BYTES + layout.tcp + FLAGS] = flags;
        } else {
            self.restart(packet, emit);
        }
        let segment_bytes = continued.map_or(payload.len(), |run| run.segment_bytes);
        let next_sequence = sequence.wrapping_add(short(payload.len()).into());
        self.run = Some(Run { layout, segment_bytes, next_sequence });
        if flags & PSH != 0 || payload.len() < segment_bytes {
            self.flush(emit);
        }
    }

    /// Passes the pending frame to `emit`.
    pub(super) fn flush(&mut self, emit: &mut impl FnMut(&[u8])) {
        let run = self.run.take();
        let Some((header, packet)) = self.frame.split_first_chunk_mut::<HEADER_BYTES>() else {
            return;
        };
        if let Some(Run { layout, segment_bytes, .. }) = run
            && packet.len() > layout.payload + segment_bytes
        {
            layout.seal_headers(packet);
            put(header, 0, [NEEDS_CHECKSUM, if layout.is_ipv6 { GSO_TCP_V6 } else { GSO_TCP_V4 }]);
            for (at, value) in
                [(2, layout.payload), (4, segment_bytes), (6, layout.tcp), (8, CHECKSUM)]
            {
                put(header, at, short(value).to_ne_bytes());
            }
        }
        emit(&self.frame);
        self.frame.clear();
    }

    fn restart(&mut self, packet: &[u8], emit: &mut impl FnMut(&[u8])) {
        self.flush(emit);
        self.frame.resize(HEADER_BYTES, 0);
        self.frame.extend_from_slice(packet);
    }
}

/// Reads `bytes` as a frame from the kernel, and as a packet from a peer.
#[doc(hidden)]
pub fn fuzz(bytes: &[u8]) {
    let (mut coalescer, mut emit) = (Coalescer::default(), |_: &[u8]| ());
    coalescer.push(bytes, &mut emit);
    split(&mut bytes.to_vec(), &mut bytes.to_vec(), |packet| coalescer.push(packet, &mut emit));
    coalescer.flush(&mut emit);
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    /// Builds a frame as the kernel does for a write of `payload`.
    fn frame(is_ipv6: bool, sequence: u32, payload: &[u8], size: usize) -> Vec<u8> {
        let mut packet = if is_ipv6 {
            [&[0x60, 0, 0, 0, 0, 0, TCP, 64][..], &[7; 32]].concat()
        } else {
            vec![0x45, 0, 0, 0, 0xff, 0xfe, 0x40, 0, 64, TCP, 0, 0, 10, 0, 0, 1, 10, 0, 0, 2]
        };
        let tcp = packet.len();
        packet.extend([0, 80, 0, 81]);
        packet.extend(sequence.to_be_bytes());
        packet.extend([0, 0, 0, 9, 0x60, ACK | PSH, 1, 0, 0, 0, 0, 0, 1, 1, 1, 1]);
        packet.extend(payload);
        Layout::new(&packet, tcp).unwrap().seal_headers(&mut packet);
        let mut frame = vec![NEEDS_CHECKSUM, if is_ipv6 { GSO_TCP_V6 } else { GSO_TCP_V4 }];
        frame.extend(
            [tcp + 24, size, tcp, CHECKSUM].into_iter().flat_map(|n| short(n).to_ne_bytes()),
        );
        [frame, packet].concat()
    }

    fn packets(mut frame: Vec<u8>) -> Vec<Vec<u8>> {
        let (mut packets, mut scratch) = (Vec::new(), vec![0; frame.len()]);
        split(&mut frame, &mut scratch, |packet| packets.push(packet.to_vec()));
        packets
    }

    fn frames(packets: &[Vec<u8>]) -> Vec<Vec<u8>> {
        let (mut frames, mut coalescer) = (Vec::new(), Coalescer::default());
        let mut emit = |frame: &[u8]| frames.push(frame.to_vec());
        for packet in packets {
            coalescer.push(packet, &mut emit);
        }
        coalescer.flush(&mut emit);
        frames
    }

    /// Verifies a checksum the slow way.
    fn is_valid(bytes: &[u8]) -> bool {
        let word = |pair: &[u8]| u64::from(pair[0]) * 256 + u64::from(*pair.get(1).unwrap_or(&0));
        bytes.chunks(2).map(word).sum::<u64>().is_multiple_of(0xffff)
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn segments_are_valid_and_join_to_the_same_frame(
            is_ipv6: bool,
            sequence: u32,
            payload in vec(any::<u8>(), 300..2000),
            size in 50_usize..300,
        ) {
            let original = frame(is_ipv6, sequence, &payload, size);
            let segments = packets(original.clone());
            prop_assert_eq!(segments.len(), payload.len().div_ceil(size));
            for segment in &segments {
                let (ip, tcp) = segment.split_at(if is_ipv6 { 40 } else { 20 });
                let addresses = &ip[if is_ipv6 { 8 } else { 12 }..];
                let length = short(tcp.len()).to_be_bytes();
                prop_assert!(is_valid(&[addresses, &[0, TCP], &length, tcp].concat()));
                prop_assert!(is_ipv6 || is_valid(ip));
            }
            prop_assert_eq!(frames(&segments), [original]);
        }

        #[test]
        fn lost_reordered_and_foreign_segments_are_not_joined(
            order in vec((0_usize..6, any::<bool>()), 0..20),
        ) {
            let own = packets(frame(true, u32::MAX - 150, &[3; 550], 100));
            let mut other = frame(true, u32::MAX - 150, &[4; 550], 100);
            other[HEADER_BYTES + 41] = 82;
            let other = packets(other);
            let pick = |(index, is_own): &(usize, bool)| {
                if *is_own { own[*index].clone() } else { other[*index].clone() }
            };
            let sent: Vec<Vec<u8>> = order.iter().map(pick).collect();
            let received: Vec<Vec<u8>> = frames(&sent).into_iter().flat_map(packets).collect();
            prop_assert_eq!(received, sent);
        }

        #[test]
        fn damaged_input_does_not_panic(
            is_ipv6: bool,
            damage in vec((0_usize..80, any::<u8>()), 0..4),
            length in 0_usize..200,
        ) {
            let mut frame = frame(is_ipv6, 1, &[5; 150], 50);
            for (at, value) in damage {
                frame[at] = value;
            }
            frame.truncate(length);
            let packet = frame.get(HEADER_BYTES..).unwrap_or_default().to_vec();
            prop_assert_eq!(frames(&[packet.clone(), packet]).len(), 2);
            frames(&packets(frame));
        }
    }
}
