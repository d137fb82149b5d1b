// Assigns cases. Opening a case claims it and releases the one that was claimed before. A case that was
// assigned explicitly is never released automatically.

import { openDialog } from "../../components/index.js";
import { apiPath, post } from "../../lib/http.js";
import { author } from "../../lib/session.js";
import { verdicts } from "./verdicts.js";

const CLAIMED = "tollgate.claimed-case";

/** The latest claim. Claims run in order, so that fast navigation leaves no case behind. */
let latest = Promise.resolve();

function nullIfConflict(failure) {
  if (failure.code !== "aborted" && failure.kind !== "missing") throw failure;
  return null;
}

/** Sets the assignee. Fails if another user has taken the case since `item` was loaded. */
export async function assign(item, assignee) {
  const body = { assignee, previous: item.assignee, author: author() };
  const updated = await post(apiPath("cases", item.id, "assignee"), body);
  if (sessionStorage.getItem(CLAIMED) === item.id) sessionStorage.removeItem(CLAIMED);
  return updated;
}

export const isAvailable = ({ assignee }) => !assignee || assignee === author();

/** Claims a case if it is unassigned, and returns whether the user now has it. */
export function claim(item) {
  const run = async () => {
    const id = sessionStorage.getItem(CLAIMED);
    if (id && id !== item.id) {
      if (!verdicts.find({ id, revision: 0 }) && verdicts.waiting?.targets[0].id !== id)
        await assign({ id }, null).catch(nullIfConflict);
      sessionStorage.removeItem(CLAIMED);
    }
    if (item.assignee) return isAvailable(item);
    const claimed = await assign(item, author()).catch(nullIfConflict);
    if (claimed) sessionStorage.setItem(CLAIMED, item.id);
    return Boolean(claimed);
  };
  return (latest = latest.then(run, run));
}

/** Runs `action`, after asking for the user's name if it is unknown. */
export function withAuthor(action) {
  if (author()) return action();
  openDialog({
    title: "Reviewer name",
    description: "Authentication is disabled on this node. This name is shown on the cases that you take.",
    submit: "Continue",
    needsAuthor: true,
    onSubmit: action,
  });
}
