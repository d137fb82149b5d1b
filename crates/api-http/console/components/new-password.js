// The fields for choosing a password.

import { Failure } from "../lib/http.js";
import { html } from "../vendor/preact.js";
import { TextField } from "./fields.js";

const LENGTH_MIN = 12;
const ATTRIBUTES = { type: "password", required: true, minlength: LENGTH_MIN, autocomplete: "new-password" };

export const NewPassword = () => html`
  <${TextField} label="New password (at least ${LENGTH_MIN} characters)" name="password" ...${ATTRIBUTES} />
  <${TextField} label="Confirm password" name="confirmation" ...${ATTRIBUTES} />`;

/** Returns the new password. Throws a `Failure` if the confirmation does not match. */
export function confirmedPassword({ password, confirmation }) {
  if (password !== confirmation) throw new Failure("rejected", "Passwords do not match");
  return password;
}
