// The label of a decision's event, and the dialog that changes it.

import { Failure, apiPath, post } from "../lib/http.js";
import { isMasked } from "../lib/links.js";
import { hasPermission } from "../lib/session.js";
import { h, html } from "../vendor/preact.js";
import { Badge, Button, Select, openDialog } from "./index.js";

/** Renders the label of a search result. */
export const LabelBadge = ({ decision: { label, is_fraud } }) =>
  label ? h(Badge, { tone: is_fraud ? "danger" : "neutral" }, label) : null;

/** Renders the label of a search result, with a button to change it. */
export function DecisionLabel({ decision, policy, onChange }) {
  const { about, label } = decision;
  const event = policy.id_field ? decision.event : decision.id;
  const onSubmit = async (values) => {
    const key = about[policy.entities[0]?.name];
    const labels = [[event, values.label, null, key == null || isMasked(key) ? null : String(key)]];
    const result = await post(apiPath("packs", policy.pack, "policies", policy.policy, "labels"), { labels });
    if (result.labelled === 0) throw new Failure("rejected", "the event has expired, or its ID is ambiguous");
    await onChange();
  };
  const options = [...new Set([...policy.fraud_labels, "genuine", label ?? "genuine"]), ["", "No label"]];
  const fields = h(Select, { label: "Label", name: "label", options, defaultValue: label ?? options[0] });
  const edit = () => openDialog({ title: `Label ${event}`, submit: "Save", fields, onSubmit });
  const canEdit = event && !isMasked(event) && hasPermission("REVIEW");
  return html`<span class="row">
    ${label ? h(LabelBadge, { decision }) : "None"}
    ${canEdit && h(Button, { small: true, icon: "edit", label: "Edit label", onClick: edit })}
  </span>`;
}
