// The draft of a pack, which is saved to the server automatically. Edits are also kept in session storage
// until the server has them, so that they survive a reload or an expired login.

import { useEffect, useLayoutEffect, useState } from "../vendor/preact.js";
import { Failure, get, post, put, remove } from "./http.js";
import { packPath } from "./packs.js";
import { useParams } from "./router.js";
import { author, userName } from "./session.js";

const SAVE_DELAY_MS = 800;
const RETRY_DELAY_MS = 3000;

/** The drafts that this tab has opened. They outlive their pages, so navigation cannot interrupt a save. */
const stores = new Map();

addEventListener("beforeunload", (event) => {
  if ([...stores.values()].some((store) => store.unsaved)) event.preventDefault();
});

/** Returns the name of the draft that opens if the URL names none. */
export const ownDraftName = () => userName() ?? "default";

const changedFiles = (before, after) =>
  Object.keys({ ...before, ...after }).filter((name) => before[name] !== after[name]);
const isSame = (before, after) => changedFiles(before, after).length === 0;

class DraftStore {
  /** The server's copy as last seen: null if there is none, and undefined until it is loaded. */
  stored;
  /** `{ files, base, revision }` if there are edits that the server does not have yet. */
  unsaved;
  error = null;
  listeners = new Set();
  #key;
  #timer;
  #queue = Promise.resolve();

  constructor(key, pack, name) {
    [this.#key, this.pack, this.name] = [key, pack, name];
    this.path = packPath(pack.pack, "drafts", name);
    this.unsaved = JSON.parse(sessionStorage.getItem(key));
  }

  #update(changes) {
    Object.assign(this, changes);
    this.listeners.forEach((listener) => listener());
    try {
      if (this.unsaved) sessionStorage.setItem(this.#key, JSON.stringify(this.unsaved));
      else sessionStorage.removeItem(this.#key);
    } catch {
      // The storage is full. The edits are still in memory, and an older copy must not be restored.
      sessionStorage.removeItem(this.#key);
    }
  }

  /** Runs requests one at a time, because each needs the revision that the previous one returned. */
  #enqueue(work) {
    const result = this.#queue.then(work);
    this.#queue = result.catch(() => {});
    return result;
  }

  async #read() {
    const { drafts } = await get(packPath(this.pack.pack, "drafts"));
    const found = drafts.find(({ name }) => name === this.name);
    if (!found) return null;
    return found.revision === this.stored?.revision ? this.stored : get(this.path);
  }

  async #write({ files, base, revision }) {
    if (base === this.pack.ruleset && isSame(files, this.pack.files)) {
      if (revision) await remove(this.path, { revision });
      return null;
    }
    try {
      return await put(this.path, { files, base, revision, author: author() });
    } catch (error) {
      // An earlier attempt may have succeeded although its response was lost.
      const current = error.code === "draft_changed" && (await this.#read());
      if (current?.base === base && isSame(current.files, files)) return current;
      throw error;
    }
  }

  /** Saves the unsaved edits, or else loads the server's copy. Failures are stored in `error`. */
  sync = () =>
    this.#enqueue(async () => {
      clearTimeout(this.#timer);
      const sent = this.unsaved;
      try {
        const stored = await (sent ? this.#write(sent) : this.#read());
        let unsaved = this.unsaved;
        if (sent) unsaved = unsaved === sent ? null : { ...unsaved, revision: stored?.revision };
        this.#update({ stored, unsaved, error: null });
      } catch (error) {
        if (!(error instanceof Failure)) throw error;
        this.#update({ error });
        if (["busy", "unreachable"].includes(error.kind)) this.#timer = setTimeout(this.sync, RETRY_DELAY_MS);
      }
    });

  save = (files, { immediately } = {}) => {
    const { base = this.pack.ruleset, revision } = this.unsaved ?? this.stored ?? {};
    this.#update({ unsaved: { files, base, revision } });
    clearTimeout(this.#timer);
    if (this.error?.code !== "draft_changed")
      this.#timer = setTimeout(this.sync, immediately ? 0 : SAVE_DELAY_MS);
  };

  flush = async () => {
    if (this.unsaved) await this.sync();
    if (this.unsaved && this.error) throw this.error;
  };

  /** Resolves a conflict by overwriting the server's copy, or by dropping the unsaved edits. */
  resolve = async ({ overwrite }) => {
    await this.#enqueue(async () => {
      const stored = await this.#read();
      const unsaved = overwrite && this.unsaved ? { ...this.unsaved, revision: stored?.revision } : null;
      this.#update({ stored, unsaved, error: null });
    });
    await this.flush();
  };

  /** Runs a request that replaces the current revision. If that is outdated, loads the newer one. */
  async #replace(request) {
    try {
      await this.#enqueue(() => request((this.unsaved ?? this.stored)?.revision));
    } catch (error) {
      if (error.code !== "draft_changed") throw error;
      await this.sync();
      throw new Failure("rejected", "This draft was just changed elsewhere. Review it and try again");
    }
  }

  discard = () =>
    this.#replace(async (revision) => {
      if (revision) await remove(this.path, { revision });
      this.#update({ stored: null, unsaved: null, error: null });
    });

  rebase = async (prefer) => {
    await this.flush();
    await this.#replace(async (revision) =>
      this.#update({ stored: await post(`${this.path}/rebase`, { revision, prefer, author: author() }) }),
    );
    if (!this.unsaved && isSame(this.stored.files, this.pack.files)) await this.discard();
  };
}

/**
 * Returns the draft of a loaded pack that the `draft` URL parameter selects. It is read again whenever `pack`
 * is. Without changes, `files` are those of the active version.
 */
export function useDraft(pack) {
  const [params] = useParams();
  const name = params.draft || ownDraftName();
  const key = `tollgate.draft.${JSON.stringify([userName(), pack.pack, name])}`;
  if (!stores.has(key)) stores.set(key, new DraftStore(key, pack, name));
  const store = stores.get(key);
  const [, rerender] = useState();
  const [loaded, setLoaded] = useState(null);
  useLayoutEffect(() => {
    const listener = () => rerender({});
    store.listeners.add(listener);
    return () => store.listeners.delete(listener);
  }, [store]);
  store.pack = pack;
  useEffect(() => {
    let isCurrent = true;
    store.sync().then(() => isCurrent && setLoaded(store));
    return () => (isCurrent = false);
  }, [store, pack]);

  const { stored, unsaved, error, save, flush, resolve, discard, rebase } = store;
  const { files = pack.files, base = pack.ruleset } = unsaved ?? stored ?? {};
  const changed = changedFiles(pack.files, files);
  const failure = error?.code === "draft_changed" ? "conflict" : "failed";
  return {
    ...{ name, files, base, stored, error, save, flush, resolve, discard, rebase },
    isLoaded: loaded === store && (stored !== undefined || Boolean(unsaved)),
    isEmpty: changed.length === 0,
    isStale: changed.length > 0 && base !== pack.ruleset,
    status: unsaved ? (error ? failure : "saving") : "saved",
    changedFiles: changed,
    query: { draft: params.draft },
  };
}
