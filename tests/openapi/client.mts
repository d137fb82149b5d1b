// Makes a decision with openapi-fetch and the types that openapi-typescript generated.

import createClient from "openapi-fetch";
import type { paths } from "./tollgate.js";

declare const process: { env: Record<string, string> };

function assertEqual<T>(actual: T, expected: T) {
  if (actual !== expected) throw new Error(`expected ${expected}, found ${actual}`);
}

const client = createClient<paths>({
  baseUrl: process.env.TOLLGATE_URL,
  headers: { Authorization: `Bearer ${process.env.TOLLGATE_API_KEY}` },
});
const payer = { user_id: "ann", merchant_id: "m1", payment_method: "card" };

const { data, error } = await client.POST("/api/v1/risk/assess", {
  params: { header: { "Idempotency-Key": "order-1" } },
  body: { ...payer, transaction_amount: 25, device_info: { device_id: "d1", is_emulator: true } },
});
if (error) throw new Error(error.error.message);
assertEqual(/emulator/i.test(data.reasons.join()), true);

const explained = await client.GET("/api/v1/decisions/{id}", { params: { path: { id: data.request_id! } } });
assertEqual(explained.data?.action, data.decision);

// @ts-expect-error: transaction_amount is required.
const rejected = await client.POST("/api/v1/risk/assess", { body: payer });
assertEqual(rejected.error?.error.parameter, "transaction_amount");
