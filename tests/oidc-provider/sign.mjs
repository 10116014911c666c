// Signs JWTs for the login tests with Node's own cryptography. It needs no npm package.
//
//   node sign.mjs '{"NAME": {"alg": "RS256", "key": "KEY NAME", "claims": {...}}, ...}'
//
// It generates a key for each key name, and prints {"NAME": {"jwt", "pem", "jwk"}, ...} with the
// public keys. HS256 uses the PEM text of the RSA public key as its secret, and "none" no signature.

import { constants, createHmac, generateKeyPairSync, sign } from "node:crypto";

const keys = new Map();

function generate(alg) {
  if (alg === "EdDSA") {
    return generateKeyPairSync("ed25519");
  }
  return alg.startsWith("ES")
    ? generateKeyPairSync("ec", { namedCurve: `P-${alg.slice(2)}` })
    : generateKeyPairSync("rsa", { modulusLength: 2048 });
}

function signature(alg, message, privateKey, pem) {
  if (alg === "none") {
    return "";
  }
  if (alg === "HS256") {
    return createHmac("sha256", pem).update(message).digest("base64url");
  }
  const options = alg.startsWith("PS")
    ? { padding: constants.RSA_PKCS1_PSS_PADDING, saltLength: constants.RSA_PSS_SALTLEN_DIGEST }
    : { dsaEncoding: "ieee-p1363" };
  const digest = alg === "EdDSA" ? null : `sha${alg.slice(2)}`;
  return sign(digest, Buffer.from(message), { key: privateKey, ...options }).toString("base64url");
}

function token({ alg, key: kid, claims }) {
  if (!keys.has(kid)) {
    keys.set(kid, generate(alg));
  }
  const { publicKey, privateKey } = keys.get(kid);
  const pem = publicKey.export({ type: "spki", format: "pem" });
  const encode = (part) => Buffer.from(JSON.stringify(part)).toString("base64url");
  const message = `${encode({ alg, kid })}.${encode(claims)}`;
  const jwk = { ...publicKey.export({ format: "jwk" }), kid };
  return { jwt: `${message}.${signature(alg, message, privateKey, pem)}`, pem, jwk };
}

const requests = Object.entries(JSON.parse(process.argv[2]));
const tokens = Object.fromEntries(requests.map(([name, request]) => [name, token(request)]));
process.stdout.write(JSON.stringify(tokens));
