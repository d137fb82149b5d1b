// Code samples that send an event. Each generator is `(call, node) => string`. `node` has the `host`, the
// `volt` and `kafka` ports, and the `user` if authentication is enabled.

import { quote } from "../../lib/cli.js";
import { NOW } from "./examples.js";

const hasTls = () => location.protocol === "https:";
const text = JSON.stringify;

/** Returns the URL and the body, with the expression `now` for the current time. */
function httpRequest({ procedure, path, parameters }, now) {
  const provided = parameters.filter(([, , value]) => value !== null);
  const members = provided.map(
    ([name, , value]) => `    ${text(name)}: ${value === NOW ? now : text(value)}`,
  );
  const event = `{\n${members.join(",\n")}\n}`;
  return [
    location.origin + (path ?? `/api/v1/procedures/${procedure}`),
    path ? event : `{"parameters": ${event}}`,
  ];
}

function curl(call, { user }) {
  const [url, body] = httpRequest(call, "\0");
  return `curl ${url} \\
  ${user ? `--user ${quote(user)}:"$TOLLGATE_PASSWORD" ` : ""}--header 'Content-Type: application/json' \\
  --data ${quote(body).replace("\0", `'"$(date +%s)000"'`)}`;
}

function python(call, { user }) {
  const [url, body] = httpRequest(call, "int(time.time() * 1000)");
  const login = `
login = ${text(`${user}:`)} + os.environ["TOLLGATE_PASSWORD"]
headers["Authorization"] = "Basic " + base64.b64encode(login.encode()).decode()`;
  return `import ${user ? "base64, os, " : ""}json${body.includes("time.time") ? ", time" : ""}
from urllib.request import Request, urlopen

url = ${text(url)}
headers = {"Content-Type": "application/json"}${user ? login : ""}
event = ${body}
with urlopen(Request(url, json.dumps(event).encode(), headers)) as response:
    print(json.load(response))`;
}

function nodeJs(call, { user }) {
  const [url, body] = httpRequest(call, "Date.now()");
  const login = `
const login = ${text(`${user}:`)} + process.env.TOLLGATE_PASSWORD;
headers.Authorization = "Basic " + Buffer.from(login).toString("base64");`;
  return `const url = ${text(url)};
const headers = { "Content-Type": "application/json" };${user ? login : ""}
const event = ${body};
fetch(url, { method: "POST", headers, body: JSON.stringify(event) })
    .then((response) => response.json())
    .then((decision) => console.dir(decision, { depth: null }));`;
}

/** Returns whether to pass a value as an integer. The server accepts a string for every other type. */
const isInteger = (type, value) => type.includes("INT") && (value === NOW || typeof value === "number");

function pythonVolt({ procedure, parameters }, { host, volt, user }) {
  const types = parameters.map(([, type, value]) => `VoltType.${isInteger(type, value) ? type : "STRING"}`);
  const literal = ([, type, value]) => {
    if (value === null) return "None";
    if (value === NOW) return "int(time.time() * 1000)";
    return isInteger(type, value) ? value : text(String(value));
  };
  const login = user ? `, username=${text(user)}, password=os.environ["TOLLGATE_PASSWORD"]` : "";
  return `# pip install voltdbclient
import ${user ? "os, " : ""}time
from voltclient import VoltClient, VoltType

with VoltClient(hosts=[${text(host)}], port=${volt}${login}${hasTls() ? ", usessl=True" : ""}) as client:
    types = [${types.join(", ")}]
    response = client.call(${text(procedure)}, types, [${parameters.map(literal).join(", ")}])
    print(response.tables[0].tuples if response.status == 1 else response.statusString)`;
}

function java({ procedure, parameters }, { host, volt, user }) {
  const literal = ([, type, value]) => {
    if (value === null) return "null";
    if (value === NOW) return "System.currentTimeMillis()";
    return isInteger(type, value) ? `${value}${type === "BIGINT" ? "L" : ""}` : text(String(value));
  };
  const login = user ? `.username(${text(user)}).password(System.getenv("TOLLGATE_PASSWORD"))` : "";
  const tls = hasTls() ? ".enableSSL()" : "";
  const values = [text(procedure), ...parameters.map(literal)].join(", ");
  return `// org.voltdb:voltdbclient from Maven Central
import org.voltdb.client.*;

public class FirstCall {
    public static void main(String[] arguments) throws Exception {
        try (Client2 client = ClientFactory.createClient(new Client2Config()${login}${tls})) {
            client.connectSync(${text(host)}, ${volt});
            ClientResponse response = client.callProcedureSync(${values});
            System.out.println(response.getResults()[0].toFormattedString());
        }
    }
}`;
}

function kcat({ procedure, parameters }, { kafka, user }) {
  const protocol = [user && "SASL", hasTls() ? "SSL" : "PLAINTEXT"].filter(Boolean).join("_");
  const settings = protocol === "PLAINTEXT" ? [] : [`security.protocol=${protocol}`];
  if (user)
    settings.push(
      "sasl.mechanism=SCRAM-SHA-256",
      `sasl.username=${quote(user)}`,
      'sasl.password="$TOLLGATE_PASSWORD"',
    );
  const command = [`kcat -b ${location.hostname}:${kafka}`, ...settings].join(" -X ");
  if (procedure !== "ValidateEntry")
    return `# List topics. A policy reads one with [kafka], and writes one with [publish].\n${command} -L`;
  const [[, , card], , [, , station]] = parameters;
  return `# Taps are synchronous calls. Recharges are Kafka records: card, cents, station.
echo "${card},500,${station}" | ${command} -t RECHARGE -P
# Read the taps flagged as fraud:
${command} -t FRAUD -C -e`;
}

export const SNIPPETS = {
  curl,
  Python: python,
  Node: nodeJs,
  "Python (VoltDB)": pythonVolt,
  Java: java,
  kcat,
};
