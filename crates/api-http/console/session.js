// Who is at the console, and what they may do. Pages ask here only to leave out what would be refused: the
// server decides. It never knows: a password, or the cookie, which scripts can't read.

import { get, post, remove } from "./http.js";

const PATH = "/api/v1/session";

let known = null;

/** What the server last said: `{ user, roles, permissions, login_required, single_sign_on }`, or null. */
export const session = () => known;

/** The name of who is logged in; null on a node that asks for no login. */
export const userName = () => known?.user ?? null;

export const may = (permission) => ["ADMIN", permission].some((one) => known?.permissions.includes(one));
export const needsLogin = () => known.login_required && known.user === null;

export async function readSession() {
  known = await get(PATH);
}

export async function logIn(user, password) {
  known = await post(PATH, { user, password });
}

export async function logOut() {
  await remove(PATH);
  await readSession();
}
