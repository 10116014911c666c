// A registry whose repositories all have the same tags. agent.hcl and hosts.sh allow its address.

import { execFileSync } from "node:child_process";
import { createHash } from "node:crypto";
import { once } from "node:events";
import http from "node:http";
import https from "node:https";

const OCI = "application/vnd.oci.image";

/**
 * Starts the registry. `push(tag)` gives a tag a new image with busybox, and `load(path)` adds the image of an archive.
 * With a `login` of the form user:password, the registry is private. `tls` has a key and a certificate.
 */
export async function startRegistry(address = "127.0.0.1", { port = 5055, login = "", tls = null } = {}) {
  const objects = new Map();
  const store = (mediaType, body) => {
    const digest = `sha256:${createHash("sha256").update(body).digest("hex")}`;
    objects.set(digest, { mediaType, body, digest });
    return { mediaType, digest, size: Buffer.byteLength(body) };
  };
  const layer = store(`${OCI}.layer.v1.tar`, execFileSync("tar", ["-c", "-C", "/bin", "busybox"], { maxBuffer: 64 << 20 }));
  const publish = (tag, image, layers) => {
    const [config, mediaType] = [store(`${OCI}.config.v1+json`, image), `${OCI}.manifest.v1+json`];
    const { digest } = store(mediaType, JSON.stringify({ schemaVersion: 2, mediaType, config, layers }));
    objects.set(tag, objects.get(digest));
  };
  const push = (tag = "latest") => {
    const image = {
      architecture: process.arch === "x64" ? "amd64" : process.arch,
      os: "linux",
      config: { Env: [`BUILD=${objects.size}`] },
      rootfs: { type: "layers", diff_ids: [layer.digest] },
    };
    publish(tag, JSON.stringify(image), [layer]);
  };
  const load = (archive) => {
    const read = (name) => execFileSync("tar", ["-xOf", archive, name], { maxBuffer: 512 << 20 });
    const [{ Config, RepoTags, Layers }] = JSON.parse(read("manifest.json"));
    publish(RepoTags[0].split(":").pop(), read(Config), Layers.map((name) => store(layer.mediaType, read(name))));
  };
  push();
  const server = (tls ? https : http).createServer({ ...tls }, (request, response) => {
    if (login && request.headers.authorization !== `Basic ${btoa(login)}`) {
      return response.writeHead(401, { "www-authenticate": 'Basic realm="test"' }).end();
    }
    const tags = [...objects.keys()].filter((key) => !key.includes(":"));
    if (request.url.includes("/tags/list")) return response.end(JSON.stringify({ name: "notes", tags }));
    const found = objects.get(request.url.split("/").pop());
    if (!found) return response.writeHead(request.url === "/v2/" ? 200 : 404).end();
    const { mediaType, body, digest } = found;
    response.writeHead(200, { "content-type": mediaType, "content-length": Buffer.byteLength(body), "docker-content-digest": digest });
    response.end(body);
  });
  await once(server.listen(port, address), "listening");
  return { image: `${address}:${port}/notes:latest`, push, load, close: () => server.close().closeAllConnections() };
}
