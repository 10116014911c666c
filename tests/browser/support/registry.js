// A registry on the cluster's loopback, whose tags are all busybox. agent.hcl allows its address.

import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";

const PORT = 5055;
const OCI = "application/vnd.oci.image";

/** Starts the registry. `push(tag)` gives a tag a new digest. */
export async function startRegistry() {
  const objects = new Map();
  const store = (mediaType, body) => {
    const digest = `sha256:${createHash("sha256").update(body).digest("hex")}`;
    objects.set(digest, { mediaType, body, digest });
    return { mediaType, digest, size: Buffer.byteLength(body) };
  };
  const layer = store(`${OCI}.layer.v1.tar`, execFileSync("tar", ["-c", "-C", "/bin", "busybox"], { maxBuffer: 64 << 20 }));
  const push = (tag = "latest") => {
    const image = {
      architecture: process.arch === "x64" ? "amd64" : process.arch,
      os: "linux",
      config: { Env: [`BUILD=${objects.size}`] },
      rootfs: { type: "layers", diff_ids: [layer.digest] },
    };
    const [config, mediaType] = [store(`${OCI}.config.v1+json`, JSON.stringify(image)), `${OCI}.manifest.v1+json`];
    const { digest } = store(mediaType, JSON.stringify({ schemaVersion: 2, mediaType, config, layers: [layer] }));
    objects.set(tag, objects.get(digest));
  };
  push();
  const server = createServer((request, response) => {
    const tags = [...objects.keys()].filter((key) => !key.includes(":"));
    if (request.url.includes("/tags/list")) return response.end(JSON.stringify({ name: "notes", tags }));
    const found = objects.get(request.url.split("/").pop());
    if (!found) return response.writeHead(request.url === "/v2/" ? 200 : 404).end();
    const { mediaType, body, digest } = found;
    response.writeHead(200, { "content-type": mediaType, "content-length": Buffer.byteLength(body), "docker-content-digest": digest });
    response.end(body);
  });
  await once(server.listen(PORT, "127.0.0.1"), "listening");
  return { image: `127.0.0.1:${PORT}/notes:latest`, push, close: () => server.close().closeAllConnections() };
}
