import assert from "node:assert/strict";
import { HandlerQuota } from "./handler_quota.ts";

/** Takes slots until one is refused, and returns their number. */
function fill(quota: HandlerQuota, sender: string, name: string): number {
  let taken = 0;
  while (quota.take(sender, name, 1)) taken++;
  return taken;
}

Deno.test("a name that is stuck for any number of senders leaves each of them room for others", () => {
  const quota = new HandlerQuota();
  const senders = Array.from({ length: 50 }, (_, n) => `node-${n}`);
  for (const sender of senders) fill(quota, sender, "custom.stuck");
  for (const sender of senders) assert(quota.take(sender, "custom.ping", 100), sender);
});

Deno.test("a sender that is stuck in any number of names leaves others room in them", () => {
  const quota = new HandlerQuota();
  const names = Array.from({ length: 200 }, (_, n) => `custom.stuck-${n}`);
  for (const name of names) fill(quota, "a", name);
  for (const name of names) assert(quota.take("b", name, 10), name);
  quota.give("a", names[0], 10_000);
  assert(quota.take("a", names[0], 1));
});

Deno.test("an application that has filled its quota takes nothing from the runtime's", () => {
  const quota = new HandlerQuota();
  for (let n = 0; n < 100; n++) fill(quota, `node-${n}`, `custom.stuck-${n}`);
  for (let n = 0; n < 100; n++) fill(quota, "node-0", `consensus.message/orders-${n}`);
  assert.equal(fill(quota, "node-0", "consensus.message/coordination"), 10_000);
  assert(quota.take("node-0", "certificate.renew", 1));
});
