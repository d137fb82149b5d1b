// Permission descriptions and password fields for the admin and account pages. See
// docs/operations/security.md.

import { field } from "./dialog.js";
import { Failure } from "./http.js";

export const PERMISSION_DESCRIPTIONS = {
  ADMIN: "Full access, including users, roles and tables",
  ALLPROC: "Call stored procedures and request decisions",
  DEFAULTPROC: "Read and write rows with default procedures",
  DEFAULTPROCREAD: "Read rows by primary key",
  SQL: "Read and write rows with SQL",
  SQLREAD: "Read rows with SQL",
  MONITOR: "View node and export status",
  OPERATE: "Take snapshots, transfer leadership and change membership",
  DECISIONS: "View decisions and their explanations",
  REVIEW: "Manage reviews, lists, penalties and tags",
  RULES: "Edit, test and deploy rules",
  STREAMREAD: "Read streams and topics",
  STREAMWRITE: "Write to topics",
  PERSONAL: "View personal columns unmasked",
  AUDIT: "Read the audit log",
  BACKUP: "Take backups",
};

const PASSWORD_LENGTH_MIN = 12;

export function newPassword() {
  const attributes = {
    type: "password",
    required: true,
    minlength: PASSWORD_LENGTH_MIN,
    autocomplete: "new-password",
  };
  return [
    field(`New password (at least ${PASSWORD_LENGTH_MIN} characters)`, "password", attributes),
    field("Confirm password", "again", attributes),
  ];
}

/** Returns the new password. Throws a `Failure` if the confirmation does not match. */
export function confirmedPassword({ password, again }) {
  if (password !== again) throw new Failure("rejected", "Passwords do not match");
  return password;
}
