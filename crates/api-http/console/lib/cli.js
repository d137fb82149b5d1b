// Builds the `tollgate` commands that are equivalent to actions in the console.

import { userName } from "./session.js";

/** Quotes a word for a POSIX shell. */
export const quote = (word) => (/^[\w.,:/@=+-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

/** Builds a command line: `tollgate(["user", "add"], { roles: "a" })` is `tollgate user add --roles a`. */
export function tollgate(words, options = {}) {
  const provided = Object.entries(options).filter(([, value]) => value);
  const flags = provided.flatMap(([name, value]) => (value === true ? [`--${name}`] : [`--${name}`, value]));
  return ["tollgate", ...words, ...flags].map(String).map(quote).join(" ");
}

/** Builds a `tollgate rules` command line. */
export const command = (words, options) => tollgate(["rules", ...words], options);

/** Returns the `--reason` and `--author` options. The author is omitted for a logged-in user. */
export const authorOptions = ({ reason, author }) => ({ reason, author: userName() === null && author });
