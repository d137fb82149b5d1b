// The current user and their permissions. Pages use these only to hide unavailable controls; the server
// enforces authorization. The session cookie is not accessible to scripts.

import { get, post, remove } from "./http.js";

const PATH = "/api/v1/session";

let current = null;

/** Returns the cached `{ user, roles, permissions, login_required, single_sign_on }`, or null. */
export const session = () => current;

/** Returns the name of the logged-in user, or null if there is none. */
export const userName = () => current?.user ?? null;

export const hasPermission = (permission) =>
  ["ADMIN", permission].some((item) => current?.permissions.includes(item));
export const needsLogin = () => current.login_required && current.user === null;

export async function readSession() {
  current = await get(PATH);
}

export async function logIn(user, password) {
  current = await post(PATH, { user, password });
}

export async function logOut() {
  await remove(PATH);
  await readSession();
}
