import assert from "node:assert/strict";
import { MycnetError } from "../../../core/kernel/errors.ts";
import { FakeHost } from "../../../tests/doubles/kernel.ts";
import type { Link } from "./links/link.ts";
import type { Peer } from "./peer.ts";
import { TransportChoice, type TransportChoiceSetup } from "./transport_choice.ts";

const addresses = ["quic://10.0.1.2:7000", "tls://10.0.1.2:7000"];
const node = { id: "b", type: "sclerotia" };

/** A peer with QUIC and TLS, on which every dial succeeds unless `dial` is given. */
function lab(
  { announced = addresses, dial }: { announced?: string[]; dial?: () => Promise<Link> } = {},
) {
  const host = new FakeHost();
  const warnings: string[] = [];
  const log = { info() {}, warn: (message: string) => warnings.push(message) };
  const links = new Set<Link>();
  const peer = {
    id: node.id,
    announced,
    get up() {
      return [...links];
    },
  } as unknown as Peer;
  const add = (transport: string, remoteAddress = "10.0.1.2:7000") => {
    const link = {
      ...{ peer: node, direction: "dialled", usable: true },
      connection: { transport, remoteAddress },
      goodbye: () => links.delete(link as unknown as Link),
    };
    links.add(link as unknown as Link);
    choice.up(peer, { node, profiles: {} } as Parameters<TransportChoice["up"]>[1]);
    return link;
  };
  const choice: TransportChoice = new TransportChoice({
    host: { now: () => host.now(), random: () => host.random(), log },
    self: { id: "a", type: "sclerotia" },
    profiles: {},
    transports: () => ["quic", "tls"].map((id) => ({ id, scheme: id })),
    addresses: () => addresses,
    dial: dial ?? (() => Promise.resolve().then(() => add("quic"))),
  } as unknown as TransportChoiceSetup);
  return {
    add,
    warnings,
    firstChoice: () => choice.order(addresses, peer)[0],
    /** Returns the usable links after some time. */
    async after(ms: number) {
      await host.advance(ms);
      choice.check(peer);
      await host.advance(0);
      return peer.up.filter((it) => it.usable);
    },
  };
}

const transportsOf = (links: readonly Link[]) => links.map((it) => it.connection.transport).join();

// Where batches of UDP packets (segmentation offload) are dropped, handshakes pass and data does not.
Deno.test("a transport that connects but stalls is left for longer each time", async () => {
  const it = lab();
  let link: Pick<Link, "goodbye"> = it.add("quic") as unknown as Link;
  for (const waitMs of [30_000, 60_000, 120_000]) {
    Object.assign(link, { usable: false });
    assert.equal(it.firstChoice(), "tls://10.0.1.2:7000");
    it.add("tls");
    assert.equal(transportsOf(await it.after(0)), "tls");
    void link.goodbye("idle", "");
    assert.equal(transportsOf(await it.after(waitMs * 0.7)), "tls");
    const links = await it.after(waitMs * 0.3);
    assert.equal(transportsOf(links), "quic");
    link = links[0];
  }
  assert.equal(it.firstChoice(), "quic://10.0.1.2:7000");
});

Deno.test("a stall on another network says nothing about the transport", async () => {
  const it = lab();
  it.add("quic", "10.0.2.2:7000").usable = false;
  it.add("tls");
  assert.equal(transportsOf(await it.after(0)), "quic");
});

Deno.test("the firewall is blamed only for silence on a transport that the peer announces", async () => {
  const silence = new MycnetError("unreachable", "no answer over UDP");
  const cases = [
    { announced: addresses, error: silence, warnings: 1 },
    { announced: addresses.slice(1), error: silence, warnings: 0 },
    { announced: addresses, error: new MycnetError("refused", "too many links"), warnings: 0 },
  ];
  for (const { announced, error, warnings } of cases) {
    const it = lab({ announced, dial: () => Promise.reject(error) });
    it.add("tls");
    assert.equal(transportsOf(await it.after(0)), "tls");
    assert.equal(it.warnings.length, warnings);
  }
});
