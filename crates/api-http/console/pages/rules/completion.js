// Suggests the names that can follow a partial expression.

const KEEPS_HISTORY = /^(within|older_than|this|around|since|recent|session|filter|map|distinct)$/;
const DEFINITION_DEPTH_MAX = 8;

const typed = ({ name, type }) => ({ label: name, detail: type, boost: 1 });
const call = ({ name, example }) => ({
  label: name,
  detail: example.replace(/^history\./, ""),
  apply: example.endsWith("()") ? `${name}()` : `${name}(`,
});

/** Removes strings and completed argument lists, so that `a.b("x").c(e, e.` becomes `a.b.c(e, e.`. */
function simplify(text) {
  let rest = text.replaceAll(/"(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'/g, "");
  for (let previous; previous !== rest;) [previous, rest] = [rest, rest.replaceAll(/\([^()]*\)/g, "")];
  return rest.replaceAll(/\s+\./g, ".");
}

/** Returns what a dotted path refers to: an `entity`, a `history`, a `row` of a history, or a `type`. */
function resolve(scope, text, path, depth = 0) {
  if (depth > DEFINITION_DEPTH_MAX) return {};
  const [first, ...members] = path.split(".");
  const named = (all, wanted) => all.find(({ name }) => name === wanted);
  const binding = [...text.matchAll(/([\w.]+)\.\w+\(\s*(\w+)\s*,/g)].findLast((match) => match[2] === first);
  let value = { entity: named(scope.entities, first), type: named(scope.fields, first)?.type };
  if (binding) value = { row: resolve(scope, text, binding[1], depth + 1).history };
  else if (first === "now") value = { type: "timestamp" };
  else if (!value.type && Object.hasOwn(scope.definitions, first))
    value = resolve(scope, "", simplify(scope.definitions[first]).trim(), depth + 1);
  return members.reduce(({ entity, history, row }, member) => {
    if (entity?.histories.includes(member)) return { history: member };
    if (history && KEEPS_HISTORY.test(member)) return { history };
    if (history && ["first", "last"].includes(member)) return { row: history };
    return named(entity?.attributes ?? scope.histories[row] ?? [], member) ?? {};
  }, value);
}

/** Returns the suggestions for the word that follows `before` in an expression. */
export function completeExpression(scope, functions, before) {
  const text = simplify(before.slice(-2000));
  if (!scope || /["']/.test(text)) return [];
  const methods = (type) => functions.filter(({ receiver }) => receiver === type).map(call);
  const entries = (all) =>
    Object.entries(all).map(([name, type]) => typed({ name, type: type.slice(0, 50) }));
  const path = /([\w.]*)\.$/.exec(text)?.[1];
  if (path === undefined) {
    const entities = scope.entities.map(({ name }) => typed({ name, type: "entity" }));
    const names = entries({ ...scope.definitions, lists: "block and allow lists", now: "timestamp" });
    return [...scope.fields.map(typed), ...entities, ...names, ...methods(null)];
  }
  if (path === "lists") return entries(scope.lists);
  if (path === "math") {
    const math = functions.filter(({ name }) => name.startsWith("math."));
    return math.map(({ name, example }) => call({ name: name.slice("math.".length), example }));
  }
  const { entity, history, row, type } = resolve(scope, text, path);
  if (entity)
    return [...entity.histories.map((name) => ({ name, type: "history" })), ...entity.attributes].map(typed);
  return row ? scope.histories[row].map(typed) : methods(history ? "history" : type);
}

/** Like `completeExpression`, but for a policy file, in which expressions are strings. */
export function completePolicy(scope, functions, before) {
  const line = before.slice(before.lastIndexOf("\n") + 1);
  const multiline = before.split(/'''|"""/);
  const [, literal, basic] = /^\s*(?:\w+\s*=\s*'([^']*)|when\s*=\s*"([^"]*))$/.exec(line) ?? [];
  const expression = multiline.length % 2 === 0 ? multiline.at(-1) : (literal ?? basic);
  return expression === undefined ? [] : completeExpression(scope, functions, expression);
}
