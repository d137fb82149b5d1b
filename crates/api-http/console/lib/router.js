// Client-side navigation, and page state that is stored in the URL.

import { useLayoutEffect, useMemo } from "../vendor/preact.js";
import { withQuery } from "./http.js";
import { createStore, useStore } from "./store.js";

const store = createStore(new URL(location.href));

export function navigate(address, { replace = false } = {}) {
  const url = new URL(address, location.href);
  if (url.href === location.href) return;
  history[replace ? "replaceState" : "pushState"](null, "", url);
  store.set(url);
}

/** A component that replaces the current URL. */
export function Redirect({ to }) {
  useLayoutEffect(() => navigate(to, { replace: true }), [to]);
  return null;
}

/** Returns the current `URL`, and renders the component again when it changes. */
export const useLocation = () => useStore(store);

/** Returns the current URL with some query parameters changed. Null or an empty string removes one. */
export const urlWith = (changes) =>
  withQuery(location.pathname, { ...Object.fromEntries(new URLSearchParams(location.search)), ...changes });

/** Returns `[params, setParams(changes, { replace })]` for the query string, which omits default values. */
export function useParams(defaults = {}) {
  const { search, searchParams } = useLocation();
  return useMemo(() => {
    const omitDefault = ([name, value]) => [name, value === defaults[name] ? null : value];
    const setParams = (changes, options) =>
      navigate(urlWith(Object.fromEntries(Object.entries(changes).map(omitDefault))), options);
    return [
      { ...defaults, ...Object.fromEntries([...searchParams].filter(([, value]) => value)) },
      setParams,
    ];
  }, [search, JSON.stringify(defaults)]);
}

/** Returns the decoded path segments after `/console/`. A segment with invalid escapes is left as it is. */
export function segmentsOf({ pathname }) {
  const decode = (segment) => {
    try {
      return decodeURIComponent(segment);
    } catch {
      return segment;
    }
  };
  return pathname.split("/").slice(2).filter(Boolean).map(decode);
}

addEventListener("popstate", () => store.set(new URL(location.href)));

addEventListener("click", (event) => {
  // Read the attribute, because the `href` property of an SVG link is not a string.
  const address = event.target.closest("a[href]:not([target], [download])")?.getAttribute("href");
  const hasModifier = event.ctrlKey || event.metaKey || event.shiftKey || event.altKey;
  if (!address?.startsWith("/console/") || hasModifier || event.defaultPrevented) return;
  event.preventDefault();
  navigate(address);
});
