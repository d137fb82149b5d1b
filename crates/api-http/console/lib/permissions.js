// Descriptions of the permissions in docs/operations/security.md.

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
  REVIEW: "Manage cases, lists, penalties and tags",
  RULES: "Edit, test and deploy rules",
  STREAMREAD: "Read streams and topics",
  STREAMWRITE: "Write to topics",
  PERSONAL: "View personal columns unmasked",
  AUDIT: "Read the audit log",
  BACKUP: "Take backups",
};
