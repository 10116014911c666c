// The other end of webhooks and heartbeats.

import { once } from "node:events";
import { createServer } from "node:http";

/** Starts a server that records its requests, and rejects the path /wrong. */
export async function startReceiver(cleanup, address = "127.0.0.1") {
  const requests = [];
  const server = createServer((request, response) => {
    let text = `${request.method} ${request.url} `;
    request.on("data", (data) => (text += data)).on("end", () => {
      requests.push(text);
      response.writeHead(request.url === "/wrong" ? 404 : 200).end();
    });
  });
  await once(server.listen(0, address), "listening");
  cleanup(() => server.close().closeAllConnections());
  return { url: `http://${address}:${server.address().port}`, requests };
}
