// A real OpenID Connect provider (`oidc-provider`) for the login tests. It needs Node 18 or later.
//
//   npm ci --ignore-scripts --prefix tests/oidc-provider
//   node tests/oidc-provider/provider.mjs [--host IP] [--port N] [--cert FILE --key FILE] REDIRECT_URI...
//
// It listens on a free port of 127.0.0.1 by default, prints its issuer URL as the first line of
// stdout, and exits when stdin is closed. Use that URL as `OIDCDiscoveryURL`.
//
// | `OIDCClientID` | `OIDCClientSecret` | Notes                                            |
// |----------------|--------------------|--------------------------------------------------|
// | stead          | stead-secret       | Requires PKCE, so set `OIDCEnablePKCE`           |
// | no-pkce        | a b+c:d%           | Does not require PKCE                            |
// | public         |                    | Requires PKCE                                    |
// | es256          | stead-secret       | Requires PKCE; its ID tokens are signed in ES256 |
// | authentik      | stead-secret       | Has `groups` in the scope `profile` only         |
// | keycloak       | stead-secret       | Likewise, and refuses the scope `groups`         |
//
// The login page has a field labelled "User name" and the buttons "Sign in" and "Cancel". Any name
// is accepted, and there is no consent page. A user's claims are `sub` and `name` (scope `profile`),
// `email` (scope `email`) and `groups` (scope `groups`). The groups are ["admins", "staff"] for
// alice, ["staff"] for bob and [] for the others. Only `sub` is in the ID token; the others come from
// the userinfo endpoint.
//
// A program without a browser follows the redirects with a cookie jar. It adds `login_hint=NAME` to
// the authorization URL, which skips the login page.

import { generateKeyPairSync, randomUUID } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import http from "node:http";
import https from "node:https";
import { text } from "node:stream/consumers";
import { parseArgs } from "node:util";

import Provider from "oidc-provider";

const GROUPS = new Map([
  ["alice", ["admins", "staff"]],
  ["bob", ["staff"]],
]);

const LOGIN_PAGE = `<!doctype html>
<html lang="en">
<title>Test provider</title>
<link rel="icon" href="data:,">
<main>
  <h1>Test provider</h1>
  <form method="post">
    <label>User name <input name="login"></label>
    <button>Sign in</button>
    <button name="cancel" value="true">Cancel</button>
  </form>
</main>`;

const { values: options, positionals: redirectUris } = parseArgs({
  options: {
    host: { type: "string" },
    port: { type: "string" },
    cert: { type: "string" },
    key: { type: "string" },
  },
  allowPositionals: true,
});

function signingKey(type, parameters) {
  return generateKeyPairSync(type, parameters).privateKey.export({ format: "jwk" });
}

function client(id, settings) {
  return { client_id: id, redirect_uris: redirectUris, ...settings };
}

const server = options.cert
  ? https.createServer({ cert: readFileSync(options.cert), key: readFileSync(options.key) })
  : http.createServer();
const host = options.host ?? "127.0.0.1";
await once(server.listen(Number(options.port ?? 0), host), "listening");
const issuer = `${options.cert ? "https" : "http"}://${host}:${server.address().port}`;

const provider = new Provider(issuer, {
  clients: [
    client("stead", { client_secret: "stead-secret" }),
    client("no-pkce", { client_secret: "a b+c:d%" }),
    client("public", { token_endpoint_auth_method: "none" }),
    client("es256", { client_secret: "stead-secret", id_token_signed_response_alg: "ES256" }),
    client("authentik", { client_secret: "stead-secret" }),
    client("keycloak", { client_secret: "stead-secret", scope: "openid profile email" }),
  ],
  jwks: {
    keys: [signingKey("rsa", { modulusLength: 2048 }), signingKey("ec", { namedCurve: "P-256" })],
  },
  cookies: { keys: [randomUUID()] },
  claims: { openid: ["sub"], profile: ["name", "groups"], email: ["email"], groups: ["groups"] },
  pkce: { required: (_context, { clientId }) => clientId !== "no-pkce" },
  ttl: { AccessToken: 600, Grant: 600, IdToken: 600, Interaction: 600, Session: 600 },
  // The built-in pages load a font from another host.
  features: { devInteractions: { enabled: false }, rpInitiatedLogout: { enabled: false } },
  renderError(context, { error, error_description: description }) {
    context.type = "text";
    context.body = `${error}: ${description}`;
  },
  findAccount: (context, sub) => ({
    accountId: sub,
    claims(_use, scope) {
      const isInProfile = ["authentik", "keycloak"].includes(context.oidc.client.clientId);
      const hasGroups = scope.split(" ").includes(isInProfile ? "profile" : "groups");
      const groups = hasGroups ? (GROUPS.get(sub) ?? []) : undefined;
      return { sub, name: sub, email: `${sub}@example.com`, groups };
    },
  }),
});

/** Shows the login page, or logs the user in and grants the requested scopes. */
async function interact(request, response) {
  const { params } = await provider.interactionDetails(request, response);
  const form = new URLSearchParams(await text(request));
  const accountId = form.get("login") || params.login_hint;
  if (form.has("cancel")) {
    const denial = { error: "access_denied", error_description: "The user cancelled the login" };
    return provider.interactionFinished(request, response, denial);
  }
  if (!accountId) {
    return response.setHeader("content-type", "text/html; charset=utf-8").end(LOGIN_PAGE);
  }
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  const result = { login: { accountId }, consent: { grantId: await grant.save() } };
  return provider.interactionFinished(request, response, result);
}

const endpoints = provider.callback();
server.on("request", (request, response) => {
  if (!request.url.startsWith("/interaction/")) {
    return endpoints(request, response);
  }
  return interact(request, response).catch((error) => response.writeHead(400).end(String(error)));
});

process.stdout.write(`${issuer}\n`);
// The library prints its notices with `console.info`, and the reader may have closed stdout.
console.info = console.error;
process.stdin.on("end", () => process.exit()).resume();
