// A user's undeployed changes to a pack. Drafts are kept in session storage, so they survive a reload or an
// expired login.

import { userName } from "./session.js";

export class Draft {
  #key;
  #active;

  /** The ruleset that was active when the first change was made. */
  base;

  /** Contents of the changed files, by name. Null marks a deleted file. */
  #changes;

  /** Restores the user's draft of `pack`, which is the active pack as returned by the server. */
  constructor(pack) {
    this.#key = `tollgate.draft.${pack.pack}.${userName() ?? ""}`;
    this.#active = pack;
    const stored = JSON.parse(sessionStorage.getItem(this.#key));
    this.#changes = new Map(stored?.changes.filter(([name, text]) => text !== this.#activeText(name)));
    this.base = this.isEmpty ? pack.ruleset : stored.base;
  }

  #activeText(name) {
    return Object.hasOwn(this.#active.files, name) ? this.#active.files[name] : null;
  }

  get isEmpty() {
    return this.#changes.size === 0;
  }

  /** Whether another ruleset has been deployed since the draft was started. */
  get isStale() {
    return !this.isEmpty && this.base !== this.#active.ruleset;
  }

  /** All files of the pack, with the changes applied. */
  get files() {
    const all = new Map([...Object.entries(this.#active.files), ...this.#changes]);
    return Object.fromEntries([...all].filter(([, text]) => text !== null));
  }

  hasChanged(name) {
    return this.#changes.has(name);
  }

  set(name, text) {
    if (this.isEmpty) this.base = this.#active.ruleset;
    if (text === this.#activeText(name)) this.#changes.delete(name);
    else this.#changes.set(name, text);
    this.#save();
  }

  /** Replaces the draft's entire file set. */
  replace(files) {
    this.discard();
    for (const name of Object.keys({ ...this.#active.files, ...files })) this.set(name, files[name] ?? null);
  }

  /** Makes the active ruleset the draft's base, without merging any files. */
  catchUp() {
    this.base = this.#active.ruleset;
    this.#save();
  }

  discard() {
    this.#changes.clear();
    this.catchUp();
  }

  #save() {
    if (this.isEmpty) sessionStorage.removeItem(this.#key);
    else sessionStorage.setItem(this.#key, JSON.stringify({ base: this.base, changes: [...this.#changes] }));
  }
}
