import assert from "node:assert/strict";
import { selfChanged } from "../../../core/contracts/identity.ts";
import { linkUp, type PeerLink } from "../../../core/contracts/peers.ts";
import { testSettings } from "../../../tests/harness/settings.ts";
import { FakeHost } from "../../../tests/doubles/kernel.ts";
import { generationLimit } from "./generation.ts";
import { LocalDescription } from "./self.ts";

function start(generation: number) {
  const host = new FakeHost(1);
  const kept: number[] = [];
  const settings = testSettings({ datacenter: "ams" });
  const self = new LocalDescription({
    host,
    settings,
    generation,
    keep: (it) => void kept.push(it),
  });
  let told = 0;
  host.on(selfChanged, () => void told++);
  return { host, self, settings, kept, told: () => told };
}

Deno.test("a start that others have overtaken goes above what they remember while it is new, and gives way later", async () => {
  const { host, self, kept, told } = start(100);
  assert.equal(self.surpass(50), true);
  assert.deepEqual([self.description.generation, told()], [100, 0]);
  await host.advance(3_600_000); // Nobody was there for an hour: it is new all the same.
  assert.equal(self.surpass(5000), true);
  assert.deepEqual([self.description.generation, kept, told()], [5001, [5001], 1]);
  host.emit(linkUp, {} as PeerLink);
  await host.advance(59_000);
  assert.equal(self.surpass(6000), true, "some remember what others do not");
  await host.advance(2000);
  assert.equal(self.surpass(7000), false, "that is its successor");
  assert.equal(self.description.generation, 6001);
  assert.equal(self.surpass(7000, true), true, "that is another machine");
  assert.equal(self.description.generation, 7001);
  assert.equal(self.surpass(Number.MAX_SAFE_INTEGER), false);
});

Deno.test("a later start that cannot be is not believed, and what is taken leaves room for the next start", async () => {
  const { host, self, kept } = start(100);
  for (const lie of [Number.MAX_SAFE_INTEGER - 1, 2 ** 52, generationLimit(host.wallTime())]) {
    assert.equal(self.surpass(lie), false, String(lie));
  }
  assert.deepEqual([self.description.generation, kept], [100, []]);
  const highest = Math.floor(generationLimit(host.wallTime())) - 1;
  assert.equal(self.surpass(highest), true);
  await host.advance(1000);
  assert.ok(kept[0]! < generationLimit(Date.UTC(2027, 0)), "the next start goes on from there");
  // A machine whose clock begins at 1970 believes those whose clocks are right.
  assert.ok(Date.UTC(2030, 0) < generationLimit(0));
});

Deno.test("changed settings are told by the same object from then on", () => {
  const { self, settings, told } = start(1);
  const { description } = self;
  Object.assign(settings, { datacenter: undefined, rack: "r2" });
  self.update();
  assert.equal(self.description, description);
  assert.deepEqual([description.rack, "datacenter" in description, told()], ["r2", false, 1]);
});
