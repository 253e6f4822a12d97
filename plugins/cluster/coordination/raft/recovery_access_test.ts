import assert from "node:assert/strict";
import { encode } from "@mycnet/protocols/codec";
import {
  formatDecider,
  formatGlobalXid,
  transactionId,
  xidTag,
} from "@mycnet/protocols/transactions";
import { recoveringTypes } from "./recovery_access.ts";

const xid = formatGlobalXid({
  cluster: xidTag("shop"),
  id: transactionId(1, "0123456789abcdef", 1),
  history: formatDecider({ name: "session/orders/0", lineage: "0" }),
  coordinator: "office",
  receipts: new Map(),
});

function record(state: string, type: string): Uint8Array {
  return encode({ state, xid, participants: [`session/${type}/3`, "postgres"] });
}

Deno.test("a participant may ask for an outcome, but not make one up", () => {
  assert.deepEqual(recoveringTypes(undefined, record("open", "local")), ["orders", "local"]);
  assert.deepEqual(recoveringTypes(undefined, record("committed", "local")), ["orders"]);
});

Deno.test("the stored record decides who may replace or delete it", () => {
  const stored = record("committed", "stock");
  assert.deepEqual(recoveringTypes(stored, record("open", "local")), ["orders", "stock"]);
  assert.deepEqual(recoveringTypes(stored, undefined), ["orders", "stock"]);
  assert.deepEqual(recoveringTypes(undefined, undefined), []);
  assert.deepEqual(recoveringTypes(Uint8Array.of(0xc1), record("open", "local")), []);
});
