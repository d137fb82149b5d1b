// Metadata of the deployed policies, such as their actions and currency. The shell loads it before any page.

import { registerActions } from "./actions.js";
import { get } from "./http.js";
import { formatMoney } from "./money.js";
import { hasPermission } from "./session.js";
import { createStore, useStore } from "./store.js";

const store = createStore([]);

export const fullName = ({ pack, policy }) => `${pack}.${policy}`;

/** Returns the policy called `name`, which is either `policy` or `pack.policy`. */
export const findPolicy = (name, pack) =>
  store.value.find((item) => [item.policy, fullName(item)].includes(name) && (!pack || item.pack === pack));

/** Returns all policies, and renders the component again when they change. */
export const usePolicies = () => useStore(store);

/** Formats an amount in the units of a policy's money column. `currency` overrides the policy's currency. */
export const policyMoney = (amount, policy, currency, options) =>
  formatMoney(amount, findPolicy(policy)?.money, currency, options);

/** Reloads the metadata, for example after a deployment. */
export async function refreshPolicies() {
  const { policies = [] } = hasPermission("DECISIONS") ? await get("/api/v1/casework") : {};
  registerActions(policies.flatMap((policy) => policy.actions));
  if (JSON.stringify(policies) !== JSON.stringify(store.value)) store.set(policies);
}
