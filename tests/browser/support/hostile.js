// Creates objects that have hostile text in every field that accepts it.

import { api, stead } from "./cluster.js";
import { registerCsiVolume } from "./csi.js";

export const NAMESPACE = "hostile";

/** Leaves a quoted attribute and a text node if it is not escaped, and changes if it is decoded twice. */
const MARKUP = `"xss 'xss ><xss>&lt;%2F`;
/** For the fields without a length limit: ends raw text elements, runs scripts and has no place to wrap. */
const LONG = `</textarea></pre></title></script><script>alert(1)</script><img src=x onerror=alert(1)>${"W".repeat(150)}`;
const SCRIPT_URL = "javascript:alert(1)";

/** The text of each field by its name. It starts with that name, so a test can tell which fields a page shows. */
export const fields = new Map();

function text(name, markup = MARKUP) {
  fields.set(name, name + markup);
  return name + markup;
}

const long = (name) => text(name) + LONG;

function shellTask(name, script, env) {
  return {
    Name: name,
    Driver: "docker",
    KillSignal: "SIGKILL",
    Config: { image: "busybox:1.35", command: "sh", args: ["-c", script] },
    Env: env,
    Resources: { CPU: 10, MemoryMB: 32 },
  };
}

function service() {
  const script = [
    'printf "%s\\n\\033]8;;$URL\\033\\\\link\\033]8;;\\033\\\\ \\033]0;$LOG\\007\\n" "$LOG"',
    'mkdir "/local/$DIRECTORY"; echo "$CONTENT" >"/local/$DIRECTORY/$FILE"',
    'echo "$OUTPUT" >/local/index.html; exec httpd -f -p 8080 -h /local',
  ];
  const env = {
    ...{ LOG: long("log"), DIRECTORY: text("dir"), FILE: text("file"), CONTENT: long("content"), URL: SCRIPT_URL },
    ...{ OUTPUT: long("env"), [text("envKey")]: "1" },
  };
  const rule = `traefik.http.routers.a.rule=Host(\`${MARKUP}\`) || Host(\`a.example.com\`) && PathPrefix(\`/${MARKUP}\`)`;
  const check = { Name: text("check"), Type: "http", Path: `/?${encodeURIComponent(MARKUP)}`, Interval: 1e10, Timeout: 5e9 };
  return {
    // An ID cannot contain spaces.
    ID: text("job", MARKUP.replaceAll(" ", "/") + "?#@"),
    Meta: { [text("metaKey")]: long("meta") },
    UI: {
      Description: long("about"),
      Links: [
        { Label: text("link"), URL: `https://example.com/${MARKUP}` },
        { Label: "script", URL: SCRIPT_URL },
      ],
    },
    Update: { MinHealthyTime: 0, HealthCheck: "task_states" },
    TaskGroups: [
      {
        Name: text("group"),
        Networks: [{ Mode: "bridge", DynamicPorts: [{ Label: "http", To: 8080 }] }],
        Services: [{ Name: "hostile", Provider: "nomad", PortLabel: "http", Tags: [long("tag"), rule], Checks: [check] }],
        Tasks: [shellTask(text("task"), script.join("; "), env)],
      },
    ],
  };
}

/** A job with a group that crashes, one that fails to start, and one that cannot be placed. */
function failing() {
  const once = { RestartPolicy: { Attempts: 0, Mode: "fail" }, ReschedulePolicy: { Attempts: 0, Unlimited: false } };
  const crash = shellTask(text("crashTask"), 'echo "$ERROR" >&2; exit 1', { ERROR: long("stderr") });
  const missing = shellTask("main", "");
  missing.Config.command = `/${text("event")}`;
  const constraint = { LTarget: "${node.class}", Operand: "=", RTarget: text("constraint") };
  return [
    { ID: "crashes", TaskGroups: [{ Name: text("crashGroup"), ...once, Tasks: [crash] }] },
    { ID: "does-not-start", TaskGroups: [{ Name: "app", ...once, Tasks: [missing] }] },
    { ID: `unplaced-${"W".repeat(100)}`, TaskGroups: [{ Name: text("placeGroup"), Constraints: [constraint], Tasks: [shellTask("main", "")] }] },
  ];
}

function parameterized() {
  return {
    ID: "dispatches",
    Type: "batch",
    ParameterizedJob: { MetaRequired: [text("parameter")] },
    TaskGroups: [{ Name: "app", Tasks: [shellTask("main", "true")] }],
  };
}

async function createJobs(jobs) {
  const query = `?namespace=${NAMESPACE}`;
  const main = service();
  const path = `/v1/job/${encodeURIComponent(main.ID)}`;
  const register = (job) => {
    const Submission = { Source: `# ${long("source")}\n`, Format: "hcl2", Variables: `a = ${JSON.stringify(LONG)}` };
    return api(`/v1/jobs${query}`, { Job: { ...job, Namespace: NAMESPACE }, Submission });
  };
  const [group] = main.TaskGroups;
  // An earlier version, for the diff.
  await register({ ...main, Meta: { old: long("diff") }, TaskGroups: [{ ...group, Count: 0, Tasks: [{ ...group.Tasks[0], Env: {} }] }] });
  const all = [main, ...failing(), parameterized()];
  for (const job of all) {
    jobs.own(job.ID, NAMESPACE);
    await register(job);
  }
  await api(`${path}/versions/${encodeURIComponent(text("version"))}/tag${query}`, { Version: 0, Description: long("versionNote") });
  const run = await api(`/v1/job/dispatches/dispatch${query}`, { Meta: { [fields.get("parameter")]: long("argument") } });
  return [...all.map((job) => job.ID), run.DispatchedJobID];
}

async function createAccess(create) {
  const rules = `# ${long("rules")}\nnode { policy = "read" }`;
  await create("/v1/acl/policy/hostile", { Name: "hostile", Description: long("policy").slice(0, 250), Rules: rules });
  const role = { Name: "hostile", Description: long("role").slice(0, 250), Policies: [{ Name: "hostile" }] };
  const { ID } = await create("/v1/acl/role", role, (it) => it.ID);
  const token = await create("/v1/acl/token", { Name: long("token").slice(0, 250), Type: "management" }, (it) => it.AccessorID);
  return { token: token.SecretID, roleId: ID };
}

/** Creates all objects, and registers their removal. Returns what a test needs to find their pages. */
export async function createHostileObjects({ jobs, cleanup }) {
  const create = async (path, body, idOf) => {
    const created = await api(path, body);
    cleanup(() => api(idOf ? `${path}/${idOf(created)}` : path, null, "DELETE"));
    return created;
  };
  await api(`/v1/namespace/${NAMESPACE}`, { Name: NAMESPACE, Description: MARKUP + LONG.slice(0, 200) });
  cleanup(() => stead(["namespace", "delete", NAMESPACE]));
  await create(`/v1/var/hostile?namespace=${NAMESPACE}`, { Items: { [text("varKey")]: long("varValue") } });
  await registerCsiVolume({ jobs, cleanup }, NAMESPACE, { ID: text("volume"), Name: MARKUP, ExternalID: text("externalId") });

  const [node] = await api("/v1/nodes");
  const setMeta = (value) => api(`/v1/client/metadata?node_id=${node.ID}`, { Meta: { hostile: value } });
  await setMeta(long("nodeMeta"));
  cleanup(() => setMeta(null));

  return { nodeId: node.ID, jobIds: await createJobs(jobs), ...(await createAccess(create)) };
}
