// A mock OpenID Connect provider with one user, who is always logged in. Usage: node oidc_provider.js PORT
// /authorize returns the redirect URL in its body. /mint issues a token; its query parameters override claims
// or invalidate the signature.

const crypto = require("node:crypto");
const http = require("node:http");

const issuer = `http://127.0.0.1:${process.argv[2]}`;
const rsa = () => crypto.generateKeyPairSync("rsa", { modulusLength: 2048 });
const ec = (namedCurve) => crypto.generateKeyPairSync("ec", { namedCurve });
const keys = { RS256: rsa(), ES256: ec("P-256"), ES384: ec("P-384"), EdDSA: crypto.generateKeyPairSync("ed25519") };
const published = Object.entries(keys).map(([kid, pair]) => ({ kid, ...pair.publicKey.export({ format: "jwk" }) }));
// The RSA key again, restricted to one algorithm, with a null member and a leading zero in its modulus.
const n = Buffer.concat([Buffer.alloc(1), Buffer.from(published[0].n, "base64url")]).toString("base64url");
published.push({ ...published[0], kid: "padded", alg: "RS256", crv: null, n });
const user = { sub: "ann", email: "ann@metro.example", email_verified: true, groups: ["staff", "risk"] };
const logins = new Map();
const encoded = (value) => Buffer.from(JSON.stringify(value)).toString("base64url");

function token({ alg = "RS256", kid = alg in keys ? alg : "RS256", key, tamper, ...overrides }) {
  const claims = { iss: issuer, aud: ["tollgate"], exp: Date.now() / 1000 + 600, ...user, ...overrides };
  const header = encoded({ alg, kid });
  const signed = `${header}.${encoded(claims)}`;
  const { privateKey, publicKey } = key ? rsa() : keys[alg] ?? keys.RS256;
  const hash = /\d/.test(alg) ? `sha${alg.slice(2)}` : null;
  const pss = alg.startsWith("PS") && { padding: crypto.constants.RSA_PKCS1_PSS_PADDING, saltLength: alg.slice(2) / 8 };
  let signature = crypto.sign(hash, Buffer.from(signed), { key: privateKey, dsaEncoding: "ieee-p1363", ...pss });
  if (alg === "none") signature = Buffer.alloc(0);
  if (alg === "HS256") {
    signature = crypto.createHmac("sha256", publicKey.export({ type: "spki", format: "pem" })).update(signed).digest();
  }
  const payload = tamper ? `${header}.${encoded({ ...claims, email: "eve@metro.example" })}` : signed;
  return `${payload}.${signature.toString("base64url")}`;
}

function redeem(form, authorization) {
  if (authorization !== `Basic ${btoa("tollgate:top+secret")}`) return [401, { error: "invalid_client" }];
  if (form.has("client_id")) return [400, { error: "invalid_request" }];
  const login = logins.get(form.get("code"));
  logins.delete(form.get("code"));
  const challenge = crypto.createHash("sha256").update(form.get("code_verifier")).digest("base64url");
  const isValid = login?.code_challenge === challenge && login.redirect_uri === form.get("redirect_uri");
  if (!isValid) return [400, { error: "invalid_grant" }];
  // In the code flow, only UserInfo has these claims.
  const omitted = { email: undefined, email_verified: undefined, groups: undefined };
  return [200, { id_token: token({ nonce: login.nonce, ...omitted }), access_token: "opaque" }];
}

function respond(request, body) {
  const url = new URL(request.url, issuer);
  const query = Object.fromEntries(url.searchParams);
  const typed = ([name, text]) => [name, /^(\d+|false)$/.test(text) ? JSON.parse(text) : text];
  const code = crypto.randomUUID();
  switch (url.pathname) {
    case "/.well-known/openid-configuration":
      return [200, { issuer, authorization_endpoint: `${issuer}/authorize`, token_endpoint: `${issuer}/token`,
        userinfo_endpoint: `${issuer}/userinfo`, jwks_uri: `${issuer}/keys` }];
    case "/userinfo":
      return request.headers.authorization === "Bearer opaque" ? [200, user] : [401, {}];
    case "/keys":
      return [200, { keys: published }];
    case "/authorize":
      logins.set(code, query);
      return [200, `${query.redirect_uri}?code=${code}&state=${query.state}&session_state=1`];
    case "/token":
      return redeem(new URLSearchParams(body), request.headers.authorization);
    case "/mint":
      return [200, token(Object.fromEntries(Object.entries(query).map(typed)))];
    default:
      return [404, {}];
  }
}

http.createServer(async (request, response) => {
  let body = "";
  for await (const part of request) body += part;
  const [status, value] = respond(request, body);
  response.statusCode = status;
  response.end(typeof value === "string" ? value : JSON.stringify(value));
}).listen(process.argv[2], "127.0.0.1", () => console.log("ready"));
