// Hooks for loading data, running changes and handling input.

import { useCallback, useLayoutEffect, useMemo, useRef, useState } from "../vendor/preact.js";
import { Failure } from "./http.js";
import { userName } from "./session.js";
import { addShortcut } from "./shortcuts.js";

const RETRY_MS = 1000;
const BACKOFF_MAX_MS = 10_000;

/** Returns a ref that always holds the value from the latest render. */
export function useLatest(value) {
  const ref = useRef();
  ref.current = value;
  return ref;
}

/** Returns a signal that is aborted when the component is unmounted. */
export function useUnmountSignal() {
  const controller = useMemo(() => new AbortController(), []);
  useLayoutEffect(() => () => controller.abort(), []);
  return controller.signal;
}

/** Calls `callback` after `ms`, but not while the tab is hidden. Returns a function that cancels the call. */
function scheduleWhenVisible(callback, ms) {
  const fire = () =>
    document.hidden ? document.addEventListener("visibilitychange", fire, { once: true }) : callback();
  const timer = setTimeout(fire, ms);
  return () => {
    clearTimeout(timer);
    document.removeEventListener("visibilitychange", fire);
  };
}

/** Returns the delay before a query runs again, or 0 if it should not. */
function nextDelay({ error, failures }, pollMs) {
  if (!error) return pollMs;
  const backoffMs = Math.max(Math.min(RETRY_MS * 2 ** (failures - 1), BACKOFF_MAX_MS), error.retryMs ?? 0);
  return error.isRetryable ? backoffMs : pollMs && Math.max(pollMs, backoffMs);
}

/**
 * Calls `load(signal)` whenever the JSON of `deps` changes, and returns `{ data, error, isLoading, updatedAt,
 * reload }`. A null `load` disables the query. Only the latest call can change the result.
 *
 * Retries while the server is busy or unreachable, and repeats every `pollMs`. A failed refresh retains the
 * data. With `keepPrevious`, the data for the previous `deps` remains until the new call ends.
 */
export function useQuery(load, deps = [], { pollMs = 0, keepPrevious = false } = {}) {
  const key = load ? JSON.stringify(deps) : null;
  const [state, setState] = useState({ key: null });
  const latest = useLatest({ load, key });
  const inFlight = useRef(null);
  const unmounted = useUnmountSignal();

  const reload = useCallback(async () => {
    const { load, key } = latest.current;
    if (!load || unmounted.aborted) return;
    inFlight.current?.abort();
    const { signal } = (inFlight.current = new AbortController());
    let update;
    try {
      update = { key, data: await load(signal), updatedAt: Date.now() };
    } catch (error) {
      update = (old) => ({ ...(old.key === key && old), key, error, failures: (old.failures ?? 0) + 1 });
    }
    if (signal.aborted) return;
    inFlight.current = null;
    setState(update);
  }, []);

  useLayoutEffect(() => {
    reload();
    return () => inFlight.current?.abort();
  }, [key]);

  useLayoutEffect(() => {
    const delay = nextDelay(state, pollMs);
    if (delay) return scheduleWhenVisible(() => inFlight.current || reload(), delay);
  }, [state, pollMs]);

  const isCurrent = state.key === key;
  const error = (isCurrent && state.error) || null;
  // Any other error is a bug, which the error boundary reports.
  if (error && !(error instanceof Failure)) throw error;
  const { data, updatedAt } = isCurrent || (keepPrevious && load) ? state : {};
  return { data, error, updatedAt, isLoading: key !== null && !isCurrent, reload };
}

/**
 * Wraps an asynchronous change, and returns `{ run, isPending, data, error, reset }`. `run` does nothing
 * while a call is pending, and resolves to undefined if `change` throws a `Failure`.
 */
export function useMutation(change) {
  const [state, setState] = useState({});
  const latest = useLatest(change);
  const isPending = useRef(false);
  const run = useCallback(async (...args) => {
    if (isPending.current) return;
    isPending.current = true;
    setState({});
    const result = {};
    try {
      result.data = await latest.current(...args);
    } catch (error) {
      if (!(error instanceof Failure)) throw error;
      result.error = error;
    } finally {
      isPending.current = false;
      setState(result);
    }
    return result.data;
  }, []);
  return { error: null, ...state, isPending: isPending.current, run, reset: () => setState({}) };
}

/** Returns `value` once its JSON has not changed for `ms`. */
export function useDebounced(value, ms = 300) {
  const [settled, setSettled] = useState(value);
  useLayoutEffect(() => {
    const timer = setTimeout(() => setSettled(value), ms);
    return () => clearTimeout(timer);
  }, [JSON.stringify(value), ms]);
  return settled;
}

/** Binds a key unless `handler` is null. With a `description`, the key is listed in the help dialog. */
export function useShortcut(key, handler, description) {
  const latest = useLatest(handler);
  useLayoutEffect(() => {
    if (handler) return addShortcut({ key, description, handle: (event) => latest.current(event) });
  }, [key, description, Boolean(handler)]);
}

/** Like `useState`, but survives reloads. Values can be personal data, so they are per tab and per user. */
export function useStoredState(name, initial) {
  const key = `tollgate.${name}.${userName()}`;
  const cell = useMemo(() => ({ value: JSON.parse(sessionStorage.getItem(key)) ?? initial }), [key]);
  const [, rerender] = useState();
  const set = (next) => {
    cell.value = typeof next === "function" ? next(cell.value) : next;
    rerender({});
    try {
      sessionStorage.setItem(key, JSON.stringify(cell.value ?? null));
    } catch {
      // The value exceeds the storage quota. Do not restore an older one after a reload.
      sessionStorage.removeItem(key);
    }
  };
  return [cell.value, set];
}
