// The current user and their permissions. Pages use these only to hide unavailable controls; the server
// enforces authorization. The session cookie is not accessible to scripts.

import { get, post, remove } from "./http.js";
import { createStore, useStore } from "./store.js";

const PATH = "/api/v1/session";
const AUTHOR_KEY = "tollgate.author";

const store = createStore(null);

/** Returns `{ user, roles, permissions, login_required, single_sign_on }`, or null until it is loaded. */
export const session = () => store.value;
export const useSession = () => useStore(store);

/** Returns the name of the logged-in user, or null if there is none. */
export const userName = () => session()?.user ?? null;

export const hasPermission = (permission) =>
  ["ADMIN", permission].some((item) => session()?.permissions.includes(item));
export const needsLogin = () => session().login_required && userName() === null;

/** Returns the author of a change: the logged-in user or, without authentication, the name last entered. */
export const author = () => userName() ?? localStorage.getItem(AUTHOR_KEY);
export const setAuthor = (name) => localStorage.setItem(AUTHOR_KEY, name);

export const loadSession = async () => store.set(await get(PATH));
export const logIn = async (user, password) => store.set(await post(PATH, { user, password }));

/** Logs out, then clears session storage and reloads so that no data remains for the next user. */
export async function logOut() {
  await remove(PATH);
  sessionStorage.clear();
  location.assign("/console/login");
}

// If this fails, the page still shows the error of the request that was rejected.
addEventListener("login-required", () => loadSession().catch(() => {}));
