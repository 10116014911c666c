// Access to the agent that cluster.sh started. Playwright runs in its network namespace.

import { execFile } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { fileURLToPath } from "node:url";

const ROOT = fileURLToPath(new URL("..", import.meta.url));
const DIR = process.env.STEAD_CLUSTER_DIR;
if (!DIR) throw new Error("no cluster: use tests/browser/run.sh, or cluster.sh exec");

/** Runs a program in tests/browser, and resolves to its standard output. Rejects if it fails. */
export function run(program, args, input = "") {
  return new Promise((resolve, reject) => {
    const child = execFile(program, args, { cwd: ROOT, maxBuffer: 64 << 20 }, (error, stdout) =>
      error ? reject(new Error(`${error.message}\n${stdout}`)) : resolve(stdout),
    );
    child.stdin.on("error", () => {}).end(input);
  });
}

/** Runs the CLI with the management token. `input` is its standard input. */
export function stead(args, input) {
  return run("stead", args, input);
}

/** Runs the CLI as root on the agent's host. */
export function asRoot(args) {
  return run("bash", ["cluster.sh", "root", DIR, ...args]);
}

/** Calls the API with the management token, and resolves to the JSON response. Rejects on an error status. */
export async function api(path, body, method = body ? "POST" : "GET") {
  const headers = { "x-nomad-token": process.env.NOMAD_TOKEN };
  const response = await fetch(process.env.NOMAD_ADDR + path, { method, headers, body: body && JSON.stringify(body) });
  const text = await response.text();
  if (!response.ok) throw new Error(`${method} ${path}: ${response.status} ${text}`);
  return text ? JSON.parse(text) : null;
}

/** Returns the secret of the `management` or the `readonly` token. */
export function secretOf(token) {
  return token === "management" ? process.env.NOMAD_TOKEN : readFileSync(`${DIR}/${token}`, "utf8").trim();
}

export function isSeeded() {
  return existsSync(`${DIR}/readonly`);
}

/** Loads the image that `shellJob` uses. The demo includes it. */
export function loadBusybox() {
  return run("bash", ["demo/images.sh", "busybox"]);
}

/** Starts the demo's apps. */
export function seed() {
  return run("bash", ["demo/seed.sh"]);
}

/** Switches the demo's problems `on` or `off`. */
export function switchProblems(state) {
  return run("bash", ["demo/problems.sh", state]);
}

/** Stops the agent, runs `whileStopped`, and starts the agent again. Tasks keep running. */
export async function restartAgent(whileStopped) {
  await run("bash", ["cluster.sh", "stop", DIR]);
  try {
    await whileStopped();
  } finally {
    await run("bash", ["cluster.sh", "start", DIR]);
  }
}

/** Returns a service job whose task `main` runs a shell script in busybox. The options add HCL to each block. */
export function shellJob(id, script, { job = "", group = "", task = "" } = {}) {
  const quoted = JSON.stringify(script).replace(/([$%])\{/g, "$1$1{");
  return `job ${JSON.stringify(id)} {
  ${job}
  update {
    min_healthy_time = "0s"
  }

  group "app" {
    ${group}
    task "main" {
      driver      = "docker"
      kill_signal = "SIGKILL"
      ${task}
      config {
        image   = "busybox:1.35"
        command = "sh"
        args    = ["-c", ${quoted}]
      }

      resources {
        cpu    = 10
        memory = 32
      }
    }
  }
}
`;
}
