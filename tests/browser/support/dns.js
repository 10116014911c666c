// The DNS server that agent.hcl names as the resolver of the ingress.

import { createSocket } from "node:dgram";

const HEADER_BYTES = 12;
const TYPE_A = 1;

/** Starts the server. Resolves to its A records, a map from names to addresses that a test fills. */
export async function serveDns(cleanup) {
  const [records, socket] = [new Map(), createSocket("udp4")];
  socket.on("message", (query, { port, address }) => {
    const labels = [];
    let end = HEADER_BYTES;
    for (; query[end] > 0; end += query[end] + 1) labels.push(query.toString("ascii", end + 1, end + 1 + query[end]));
    const found = query.readUInt16BE(end + 1) === TYPE_A && records.get(labels.join("."));
    const header = [query[0], query[1], 0x81, 0x80, 0, 1, 0, found ? 1 : 0, 0, 0, 0, 0];
    const answer = found ? [0xc0, HEADER_BYTES, 0, TYPE_A, 0, 1, 0, 0, 0, 1, 0, 4, ...found.split(".").map(Number)] : [];
    socket.send(Uint8Array.from([...header, ...query.subarray(HEADER_BYTES, end + 5), ...answer]), port, address);
  });
  await new Promise((resolve) => socket.bind(5354, "127.0.0.1", resolve));
  cleanup(() => socket.close());
  return records;
}
