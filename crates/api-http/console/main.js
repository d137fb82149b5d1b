// The console's entry point. docs/CONTRIBUTING.md describes how the source is organized.

import { toast, toastError } from "./components/index.js";
import { Failure } from "./lib/http.js";
import { App } from "./shell/app.js";
import { html, render } from "./vendor/preact.js";

// An action that does not handle its own failure must not fail silently.
addEventListener("unhandledrejection", (event) => {
  if (event.reason instanceof Failure) {
    event.preventDefault();
    if (!event.reason.isCanceled) toastError(event.reason);
  } else {
    toast(`Unexpected error: ${event.reason?.message ?? event.reason}`, { tone: "danger" });
  }
});

render(html`<${App} />`, document.getElementById("app"));
