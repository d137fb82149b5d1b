// Permissions and passwords as the pages about users speak of them. docs/operations/security.md has the whole of it.

import { Failure } from "./http.js";
import { field } from "./work_dialog.js";

export const MEANINGS = {
  ADMIN: "everything, also users, roles and tables",
  ALLPROC: "call procedures, and ask policies for decisions",
  DEFAULTPROC: "write and read rows by the procedures of tables",
  DEFAULTPROCREAD: "read rows by their keys",
  SQL: "read and change rows by SQL",
  SQLREAD: "read rows by SQL",
  MONITOR: "see how nodes and exports are",
  OPERATE: "take snapshots, and change the leader and the members",
  DECISIONS: "see decisions, and why they were made",
  REVIEW: "work on reviews, lists, penalties and tags",
  RULES: "change, test and deploy rules",
  STREAMREAD: "read streams and topics",
  STREAMWRITE: "write to topics",
  PERSONAL: "see personal columns without a mask",
  AUDIT: "read the audit trail",
  BACKUP: "take backups",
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
    field(`New password, ${PASSWORD_LENGTH_MIN} characters or more`, "password", attributes),
    field("The same again", "again", attributes),
  ];
}

/** The password of those two fields. */
export function samePassword({ password, again }) {
  if (password !== again) throw new Failure("refused", "The two passwords differ");
  return password;
}
