// The Decisions page, and the page of one decision.

import { html } from "../../vendor/preact.js";
import { DecisionPage } from "./decision.js";
import { DecisionSearch } from "./search.js";

export default function Decisions({ path }) {
  const id = path.join("/");
  return id ? html`<${DecisionPage} key=${id} id=${id} />` : html`<${DecisionSearch} />`;
}
