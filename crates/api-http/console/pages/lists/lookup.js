// A search field that writes its value to the URL when you submit it.

import { Button, TextField } from "../../components/index.js";
import { html } from "../../vendor/preact.js";

export function Lookup({ label, value, onSubmit }) {
  const submit = (event) => {
    event.preventDefault();
    onSubmit(new FormData(event.currentTarget).get("text").trim());
  };
  return html`<form class="row" onSubmit=${submit}>
    <${TextField} label=${label} hideLabel placeholder=${label} name="text" type="search"
      spellcheck=${false} defaultValue=${value ?? ""} />
    <${Button} type="submit" icon="search">Find<//>
  </form>`;
}
