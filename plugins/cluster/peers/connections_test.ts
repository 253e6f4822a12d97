import assert from "node:assert/strict";
import { FakeNet, FakeNode } from "../../../tests/doubles/network.ts";

/** Withdraws the trust of a node in all whom it is linked to now. */
function distrustAll(net: FakeNet, node: string): void {
  for (const { from, to, dialer, acceptor } of net.wires) {
    if (from === node) dialer.distrust = () => "it has expired";
    if (to === node) acceptor.distrust = () => "it has expired";
  }
}

Deno.test("a link whose peer would not be let in any more ends in order, and is made anew if it can be", async () => {
  const net = new FakeNet();
  const [a, b] = [new FakeNode(net, "a"), new FakeNode(net, "b")];
  b.keep("a");
  await net.host.until(() => a.linked("b") && b.linked("a"));
  const old = b.link("a")!;
  await net.host.until(() => net.host.now() > 60_000);
  assert.equal(b.link("a"), old, "nothing ends while it is trusted");

  const sinceMs = net.host.now();
  distrustAll(net, "a");
  await net.host.until(() => b.linked("a") && b.link("a") !== old);
  assert.ok(net.host.now() - sinceMs < 35_000);
  assert.equal(old.goodbyeSaid?.code, "unauthenticated");
  assert.match(old.ended?.message ?? "", /no longer accepted: it has expired/);
  assert.deepEqual(b.events.filter((it) => it.startsWith("refused")), []);
  await a.stop();
  await b.stop();
  net.checkNothingLeft();
});

Deno.test("links that lose their trust together are not cut together", async () => {
  const net = new FakeNet();
  const a = new FakeNode(net, "a");
  const others = Array.from({ length: 24 }, (_, at) => new FakeNode(net, `n${at}`));
  const linked = () => others.filter(({ self }) => a.linked(self.id)).length;
  for (const other of others) other.keep("a");
  await net.host.until(() => linked() === others.length);
  const old = new Set(others.map(({ self }) => a.link(self.id)!));
  const left = () => [...old].filter((link) => link.state === "up").length;

  const sinceMs = net.host.now();
  distrustAll(net, "a");
  let [fewest, before] = [others.length, others.length];
  await net.host.until(() => {
    const now = left();
    assert.ok(before - now <= 4, `${before - now} at once`);
    before = now;
    fewest = Math.min(fewest, linked());
    return now === 0;
  });
  assert.ok(net.host.now() - sinceMs < 65_000);
  assert.ok(fewest >= 16, `${fewest} of ${others.length} were left`);
  for (const node of [a, ...others]) await node.stop();
  net.checkNothingLeft();
});
