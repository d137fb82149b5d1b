// The dialog that uploads labels, such as chargebacks, from a CSV file.

import { FileDrop, Select, TextField, openDialog, toast } from "../../components/index.js";
import { command } from "../../lib/cli.js";
import { uploadCsv } from "../../lib/csv.js";
import { plural } from "../../lib/format.js";
import { Failure, postWithRetry } from "../../lib/http.js";
import { packPath } from "../../lib/packs.js";
import { html } from "../../vendor/preact.js";

/** The maximum number of unknown IDs listed after an upload. */
const NAMED_MAX = 5;

async function upload(pack, { file, policy, label, ids, labels }, work) {
  if (labels && (label || !ids))
    throw new Failure(
      "rejected",
      "To use a label column, enter an ID column and clear the label for all rows",
    );
  const [responses, path] = [[], packPath(pack, "policies", policy, "labels")];
  const remark = await uploadCsv(file, [ids, labels].filter(Boolean), work, async (rows) => {
    if (!label && rows.some((cells) => cells.length !== 2))
      throw new Failure("rejected", "Enter a label for all rows, or enter the ID and label columns");
    const body = { labels: rows.map(([id, own]) => [id, label ?? (own || null)]) };
    responses.push(await postWithRetry(path, body, work.signal));
  });
  const skipped = (field, reason) => {
    const all = responses.flatMap((response) => response[field] ?? []);
    const named = `${all.length > NAMED_MAX ? ", such as" : ":"} ${all.slice(0, NAMED_MAX).join(", ")}`;
    return all.length > 0 ? ` ${plural(all.length, "ID")} ${reason}${named}.` : "";
  };
  const labeled = responses.reduce((sum, response) => sum + response.labelled, 0);
  const problems = skipped("unknown", "not found") + skipped("ambiguous", "ambiguous") + remark;
  toast(
    `${plural(labeled, "event")} labeled.${problems}`,
    problems ? { tone: "warning", durationMs: 60_000 } : {},
  );
}

export function uploadLabels(pack, policies, onLabeled) {
  openDialog({
    title: "Upload chargebacks",
    description: "Upload a CSV file with one event ID per row. Rules and reports use the labels immediately.",
    fields: html`<${FileDrop} label="File" name="file" required />
      <${Select} label="Policy" name="policy" options=${policies} />
      <${TextField} label="Label for all rows" name="label" defaultValue="chargeback"
        hint="Leave empty to read labels from the file." />
      <${TextField} label="ID column" name="ids" hint="If the file has a header row." />
      <${TextField} label="Label column" name="labels" hint="If each row has its own label." />`,
    submit: "Upload",
    command: ({ file, policy, label, ids, labels }) =>
      command(["label", `${pack}.${policy}`, file?.name || "FILE"], {
        as: label,
        "id-column": ids,
        "label-column": labels,
      }),
    onSubmit: (values, work) => upload(pack, values, work).then(onLabeled),
  });
}
