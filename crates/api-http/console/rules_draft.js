// Somebody's changes to a pack before they are deployed. The window keeps them, so that they outlast a new
// load and a login that has expired. It never knows: what the files mean.

import { userName } from "./session.js";

export class Draft {
  #key;
  #inForce;

  /** The ruleset that was in force when the first change was made. */
  base;

  /** The texts that differ, by the names of their files; null takes a file out. */
  #changes;

  /** `pack` is the one in force, as the server tells it. */
  constructor(pack) {
    this.#key = `tollgate.draft.${pack.pack}.${userName() ?? ""}`;
    this.#inForce = pack;
    const kept = JSON.parse(sessionStorage.getItem(this.#key));
    this.#changes = new Map(kept?.changes.filter(([name, text]) => text !== this.#textInForce(name)));
    this.base = this.isEmpty ? pack.ruleset : kept.base;
  }

  #textInForce(name) {
    return Object.hasOwn(this.#inForce.files, name) ? this.#inForce.files[name] : null;
  }

  get isEmpty() {
    return this.#changes.size === 0;
  }

  /** Somebody else has deployed since it was begun. */
  get isBehind() {
    return !this.isEmpty && this.base !== this.#inForce.ruleset;
  }

  /** All files of the pack as they would be. */
  get files() {
    const all = new Map([...Object.entries(this.#inForce.files), ...this.#changes]);
    return Object.fromEntries([...all].filter(([, text]) => text !== null));
  }

  hasChanged(name) {
    return this.#changes.has(name);
  }

  set(name, text) {
    if (this.isEmpty) this.base = this.#inForce.ruleset;
    if (text === this.#textInForce(name)) this.#changes.delete(name);
    else this.#changes.set(name, text);
    this.#keep();
  }

  /** Makes these the files of the draft, and no others. */
  replace(files) {
    this.discard();
    for (const name of Object.keys({ ...this.#inForce.files, ...files })) this.set(name, files[name] ?? null);
  }

  /** Its author has seen what is in force now, and goes on. */
  catchUp() {
    this.base = this.#inForce.ruleset;
    this.#keep();
  }

  discard() {
    this.#changes.clear();
    this.catchUp();
  }

  #keep() {
    if (this.isEmpty) sessionStorage.removeItem(this.#key);
    else sessionStorage.setItem(this.#key, JSON.stringify({ base: this.base, changes: [...this.#changes] }));
  }
}
