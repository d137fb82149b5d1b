// Code samples for the quickstart. Each generator is `(call, node) => string`. `node` has the `host`, the
// `volt` and `kafka` ports, and the `user` if authentication is enabled.

import { quote } from "./page_controller.js";
import { NOW } from "./start_examples.js";

const hasTls = () => location.protocol === "https:";
const text = JSON.stringify;

function curl({ procedure, parameters }, { user }) {
  const provided = parameters.filter(([, , value]) => value !== null);
  const members = provided.map(([name, , value]) => `${text(name)}: ${value === NOW ? "\0" : text(value)}`);
  const body = quote(`{"parameters": {${members.join(", ")}}}`).replace("\0", `'"$(date +%s)000"'`);
  return `curl ${location.origin}/api/v1/procedures/${procedure} \\
  ${user ? `--user ${quote(user)} ` : ""}--header 'Content-Type: application/json' \\
  --data ${body}`;
}

/** Returns whether to pass a value as an integer. The server accepts a string for every other type. */
const isInteger = (type, value) => type.includes("INT") && (value === NOW || typeof value === "number");

function python({ procedure, parameters }, { host, volt, user }) {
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
  return `// org.voltdb:voltdbclient from Maven Central
import org.voltdb.client.*;

public class FirstCall {
    public static void main(String[] arguments) throws Exception {
        try (Client2 client = ClientFactory.createClient(new Client2Config()${login}${hasTls() ? ".enableSSL()" : ""})) {
            client.connectSync(${text(host)}, ${volt});
            ClientResponse response = client.callProcedureSync(${[text(procedure), ...parameters.map(literal)].join(", ")});
            System.out.println(response.getResults()[0].toFormattedString());
        }
    }
}`;
}

function kcat({ procedure, parameters }, { host, kafka, user }) {
  const protocol = [user && "SASL", hasTls() ? "SSL" : "PLAINTEXT"].filter(Boolean).join("_");
  const login = user
    ? ` -X sasl.mechanism=SCRAM-SHA-256 -X sasl.username=${quote(user)} -X sasl.password="$TOLLGATE_PASSWORD"`
    : "";
  const command = `kcat -b ${location.hostname.startsWith("[") ? `[${host}]` : host}:${kafka}${protocol === "PLAINTEXT" ? "" : ` -X security.protocol=${protocol}`}${login}`;
  if (procedure !== "ValidateEntry")
    return `# List topics. A policy consumes events with [kafka] and emits decisions with [publish].\n${command} -L`;
  const [[, , card], , [, , station]] = parameters;
  return `# Taps are synchronous calls. Recharges are Kafka records: card, cents, station.
echo "${card},500,${station}" | ${command} -t RECHARGE -P
# Read the taps flagged as fraud:
${command} -t FRAUD -C -e`;
}

export const SNIPPETS = { curl, Python: python, Java: java, kcat };
