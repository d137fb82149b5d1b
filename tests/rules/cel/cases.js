// Flattens the nested CEL conformance suites into one JSON array. Usage: `node cases.js PACKAGE FILE`.
import { writeFileSync } from "node:fs";
import { join, resolve } from "node:path";

const [directory, file] = process.argv.slice(2);
const { tests } = await import(join(resolve(directory), "dist/esm/testdata/conformance.js"));
const cases = (suite, path) => [
  ...(suite.suites ?? []).flatMap((inner) => cases(inner, [...path, inner.name])),
  ...(suite.tests ?? []).map(({ original }) => ({ path: path.join("/"), ...original })),
];
writeFileSync(file, JSON.stringify(cases(tests, [])));
