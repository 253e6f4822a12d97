import assert from "node:assert/strict";
import { DecryptThrottle } from "./dispatcher.ts";

/** How many of so many packets from an address were tried, all of them garbage. */
function tried(garbage: DecryptThrottle, address: string, packets: number): number {
  let count = 0;
  for (let i = 0; i < packets; i++) {
    if (garbage.skips(address)) continue;
    garbage.came(address);
    count++;
  }
  return count;
}

Deno.test("of an address that sends garbage few packets are tried, of all others every one", () => {
  const garbage = new DecryptThrottle();
  const count = tried(garbage, "10.0.0.9:1", 70_000);
  assert.ok(count < 70_000 / 15, `${count} were tried`);
  assert.equal(garbage.skips("10.0.0.1:7946"), false);
});

Deno.test("a member whose address somebody forges is heard again soon, and then for long", () => {
  const garbage = new DecryptThrottle();
  const member = "10.0.0.1:7946";
  tried(garbage, member, 1000);
  let lost = 0;
  while (garbage.skips(member)) lost++;
  assert.ok(lost < 16, `${lost} of its packets were lost`);
  garbage.read(member);
  assert.equal(tried(garbage, member, 900), 900);
});

Deno.test("no more than 1024 addresses are remembered", () => {
  const garbage = new DecryptThrottle();
  tried(garbage, "first", 100);
  for (let i = 0; i < 1024; i++) tried(garbage, `forged ${i}`, 1);
  assert.equal(tried(garbage, "first", 16), 16);
});
