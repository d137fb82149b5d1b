// The call of the first minute as programs make it, with this node's ports. Each is `(call, node) => text`;
// `node` has `host`, `volt` and `kafka`, and `user` where a login is needed.

import { NOW } from "./start_trials.js";
import { quote } from "./work_page.js";

const hasTls = () => location.protocol === "https:";
const text = JSON.stringify;

function curl({ procedure, parameters }, { user }) {
  const given = parameters.filter(([, , value]) => value !== null);
  const members = given.map(([name, , value]) => `${text(name)}: ${value === NOW ? "\0" : text(value)}`);
  const body = quote(`{"parameters": {${members.join(", ")}}}`).replace("\0", `'"$(date +%s)000"'`);
  return `curl ${location.origin}/api/v1/procedures/${procedure} \\
  ${user ? `--user ${quote(user)} ` : ""}--header 'Content-Type: application/json' \\
  --data ${body}`;
}

/** The server takes a text for whatever is no whole number. */
const isWhole = (type, value) => type.includes("INT") && (value === NOW || typeof value === "number");

function python({ procedure, parameters }, { host, volt, user }) {
  const types = parameters.map(([, type, value]) => `VoltType.${isWhole(type, value) ? type : "STRING"}`);
  const literal = ([, type, value]) => {
    if (value === null) return "None";
    if (value === NOW) return "int(time.time() * 1000)";
    return isWhole(type, value) ? value : text(String(value));
  };
  const login = user ? `, username=${text(user)}, password=os.environ["TOLLGATE_PASSWORD"]` : "";
  return `# pip install voltdbclient
import ${user ? "os, " : ""}time
from voltclient import VoltClient, VoltType

with VoltClient(hosts=[${text(host)}], port=${volt}${login}${hasTls() ? ", usessl=True" : ""}) as client:
    types = [${types.join(", ")}]
    answer = client.call(${text(procedure)}, types, [${parameters.map(literal).join(", ")}])
    print(answer.tables[0].tuples if answer.status == 1 else answer.statusString)`;
}

function java({ procedure, parameters }, { host, volt, user }) {
  const literal = ([, type, value]) => {
    if (value === null) return "null";
    if (value === NOW) return "System.currentTimeMillis()";
    return isWhole(type, value) ? `${value}${type === "BIGINT" ? "L" : ""}` : text(String(value));
  };
  const login = user ? `.username(${text(user)}).password(System.getenv("TOLLGATE_PASSWORD"))` : "";
  return `// org.voltdb:voltdbclient from Maven Central
import org.voltdb.client.*;

public class FirstCall {
    public static void main(String[] arguments) throws Exception {
        try (Client2 client = ClientFactory.createClient(new Client2Config()${login}${hasTls() ? ".enableSSL()" : ""})) {
            client.connectSync(${text(host)}, ${volt});
            ClientResponse answer = client.callProcedureSync(${[text(procedure), ...parameters.map(literal)].join(", ")});
            System.out.println(answer.getResults()[0].toFormattedString());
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
    return `# The topics. A policy with [kafka] takes its events from one, and with [publish] tells its decisions.\n${command} -L`;
  const [[, , card], , [, , station]] = parameters;
  return `# A gate waits for its answer, so taps are calls. Recharges are records: card, cents, station.
echo "${card},500,${station}" | ${command} -t RECHARGE -P
# The taps that were fraud:
${command} -t FRAUD -C -e`;
}

export const PROGRAMS = { curl, Python: python, Java: java, kcat };
