// Syntax highlighting for the code editor.

import {
  HighlightStyle,
  StreamLanguage,
  standardSQL,
  syntaxHighlighting,
  tags,
} from "../vendor/codemirror.js";

const STRING = /"(?:[^"\\]|\\.)*"?|'(?:[^'\\]|\\.)*'?/;
const NUMBER = /\d[\w.]*/;

const CEL_TOKENS = [
  [/\/\/.*/, "comment"],
  [STRING, "string"],
  [NUMBER, "number"],
  [/(?:true|false|in|now|lists)\b/, "keyword"],
  [/\w+(?=\()/, "propertyName"],
  [/\w+/, null],
  [/[-+*/%<>=!&|?:]+/, "keyword"],
];

const TOML_TOKENS = [
  [/#.*/, "comment"],
  [/[\w.-]+(?=\s*=)/, "propertyName"],
  [STRING, "string"],
  [NUMBER, "number"],
  [/(?:true|false)\b/, "keyword"],
  [/\w+/, null],
];

/** Returns a tokenizer that consumes the first match in `text`, the rest of the current line or string. */
function tokenizer(tokens) {
  const anchored = tokens.map(([pattern, style]) => [new RegExp(`^(?:${pattern.source})`), style]);
  return (stream, text = stream.string.slice(stream.pos)) => {
    const [pattern, style] = anchored.find(([pattern]) => pattern.test(text)) ?? [/^./su, null];
    stream.pos += pattern.exec(text)[0].length;
    return style;
  };
}

const [celToken, tomlToken] = [CEL_TOKENS, TOML_TOKENS].map(tokenizer);

/** Tokenizes TOML. Literal and multiline strings usually hold expressions, and are highlighted as such. */
function policyToken(stream, state) {
  if (stream.sol() && state.quote === "'") state.quote = null;
  if (state.quote) {
    if (!stream.match(state.quote))
      return celToken(stream, stream.string.slice(stream.pos).split(state.quote, 1)[0]);
    state.quote = null;
    return "string";
  }
  if (stream.sol() && stream.match(/^\s*\[+[\w. ]+\]+/)) return "heading";
  state.quote = stream.match(/^(?:'''|"""|')/)?.[0];
  return state.quote ? "string" : tomlToken(stream);
}

export const LANGUAGES = {
  cel: StreamLanguage.define({ token: (stream) => celToken(stream) }),
  toml: StreamLanguage.define({
    startState: () => ({ quote: null }),
    token: policyToken,
    languageData: { commentTokens: { line: "#" } },
  }),
  sql: StreamLanguage.define(standardSQL),
};

export const HIGHLIGHTING = syntaxHighlighting(
  HighlightStyle.define([
    { tag: tags.comment, color: "var(--text-muted)", fontStyle: "italic" },
    { tag: tags.string, color: "var(--success)" },
    { tag: [tags.number, tags.atom], color: "var(--warning)" },
    { tag: [tags.keyword, tags.heading], color: "var(--accent)", fontWeight: "600" },
    { tag: [tags.propertyName, tags.typeName], color: "var(--info)" },
  ]),
);
