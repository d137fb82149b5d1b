// Observable values for state that is shared outside the component tree.

import { useLayoutEffect, useState } from "../vendor/preact.js";

export function createStore(value) {
  const store = {
    value,
    listeners: new Set(),
    set(next) {
      store.value = next;
      for (const listener of store.listeners) listener(next);
    },
  };
  return store;
}

/** Returns a store's value, and renders the component again when it changes. */
export function useStore(store) {
  const [, listener] = useState(store.value);
  useLayoutEffect(() => {
    store.listeners.add(listener);
    // A child's effect may have changed the value since this component was rendered.
    listener(store.value);
    return () => store.listeners.delete(listener);
  }, [store]);
  return store.value;
}
