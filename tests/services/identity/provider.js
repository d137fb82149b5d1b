// Runs the certified OpenID provider `oidc-provider`, and prints its port. The argument is Tollgate's URL.
//
// The client `console` logs in the account that the header `X-Account` names. The client `tollgate` gets
// short-lived access tokens for Kafka.

const { generateKeyPairSync } = require("node:crypto");
const { createServer } = require("node:http");
const { Provider } = require("oidc-provider");

const SECRET = "top secret+%";
const KAFKA_TOKEN_SECONDS = 8;

const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });

const configuration = {
  jwks: { keys: [privateKey.export({ format: "jwk" })] },
  cookies: { keys: [SECRET] },
  clients: [
    {
      client_id: "console",
      client_secret: SECRET,
      redirect_uris: [`${process.argv[2]}/api/v1/session/oidc/callback`],
    },
    {
      client_id: "tollgate",
      client_secret: SECRET,
      grant_types: ["client_credentials"],
      response_types: [],
      redirect_uris: [],
    },
  ],
  claims: { email: ["email", "email_verified"], groups: ["groups"] },
  findAccount: (_, sub) => ({
    accountId: sub,
    claims: () => ({
      sub,
      email: `${sub}@metro.example`,
      email_verified: sub !== "unverified",
      groups: ["risk"],
    }),
  }),
  features: {
    devInteractions: { enabled: false },
    clientCredentials: { enabled: true },
    resourceIndicators: {
      defaultResource: (_, client) => (client.clientId === "tollgate" ? "urn:kafka" : undefined),
      getResourceServerInfo: () => ({
        scope: "produce",
        audience: "kafka",
        accessTokenFormat: "jwt",
        accessTokenTTL: KAFKA_TOKEN_SECONDS,
      }),
    },
  },
};

async function logIn(provider, request, response) {
  const { params } = await provider.interactionDetails(request, response);
  const accountId = request.headers["x-account"];

  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);

  const consent = { grantId: await grant.save() };
  await provider.interactionFinished(request, response, { login: { accountId }, consent });
}

const server = createServer().listen(0, "127.0.0.1", () => {
  const { port } = server.address();
  const provider = new Provider(`http://127.0.0.1:${port}`, configuration);
  const serve = provider.callback();

  server.on("request", (request, response) =>
    request.url.startsWith("/interaction/") ? logIn(provider, request, response) : serve(request, response),
  );
  console.log(port);
});

// The library prints notices there, and nothing reads further than the port.
console.info = console.warn;
process.stdin.on("end", () => process.exit()).resume();
