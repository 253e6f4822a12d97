/** What every exchange of spores does, whichever tier it carries. */
import { encode } from "@mycnet/protocols/codec";
import type { Spore, SporeTier } from "@mycnet/protocols/spore";
import assert from "node:assert/strict";
import { z } from "zod";
import type { MycnetConfig, Node } from "../../mod.ts";
import {
  capability,
  definePlugin,
  live,
  type SporeExchange,
  sporeExchange,
  spores,
} from "../../plugin.ts";
import { waitFor } from "../harness/wait.ts";
import { testAuthority } from "../harness/test_ca.ts";
import { clusterTest } from "../harness/leaks.ts";
import { Machine } from "../harness/machine.ts";

const exchanges = capability<Iterable<SporeExchange>>("test.exchanges");

/** To be declared on nodes whose exchanges a test drives. */
export const probe = {
  use: definePlugin({
    name: "probe",
    summary: "Shows the exchanges.",
    provides: exchanges,
    needs: { all: live(sporeExchange) },
    config: z.strictObject({}),
    setup: ({ needs }) => needs.all,
  }),
};

/** One session. */
export function exchange(node: Node, tier: SporeTier, signal = new AbortController().signal) {
  return [...node.get(exchanges)].find((it) => it.tier === tier)!.exchange(signal);
}

/** An exchange under test. */
export interface ExchangeCase extends AsyncDisposable {
  readonly plugins: MycnetConfig["plugins"];
  /** Puts a spore where the exchange of another node will find it. */
  plant(node: Node, spore: Spore): unknown;
}

/** Declares the suite: a full node gives, a rhizomorph takes. */
export function sporeExchangeConformance(
  name: string,
  tier: SporeTier,
  open: () => Promise<ExchangeCase>,
): void {
  clusterTest(`${name} carries its tier, repeats nothing, and refuses a forgery`, async () => {
    await using it = await open();
    await using authority = await testAuthority(["a"]);
    await authority.issue([{ id: "b", type: "rhizomorph" }]);
    await using first = await Machine.create(authority, "a");
    await using second = await Machine.create(authority, "b");
    const plugins = { ...it.plugins, probe };
    const a = await first.start([], 0, { plugins: { ...plugins, raft: { found: true } } });
    const b = await second.start([first], 0, { plugins });
    const held = b.get(spores).table.tier(tier);

    await waitFor("both nodes are in the tier", async () => {
      for (const node of [a, b]) await exchange(node, tier).catch(() => {});
      return held.has("node/a") && held.has("node/b");
    });
    assert.equal(held.get("node/a")!.spore.origin, "a");
    await waitFor("a session has nothing to do", async () => {
      const results = [await exchange(a, tier), await exchange(b, tier)];
      return results.every(({ sent, merged, refused }) =>
        sent + merged.length + refused.length === 0
      );
    });

    const kind = tier === "latent" ? "store" : "network";
    const real = a.get(spores).sign(tier, { kind, subject: "forged", body: encode({ epoch: 9 }) });
    await waitFor("the forgery to be detected before its repair", async () => {
      await it.plant(a, { ...real, signed: [real.signed[0], new Uint8Array(64), real.signed[2]] });
      const { refused } = await exchange(b, tier);
      return refused.some(({ key, check }) => key === real.key && check === "cryptographic");
    });
    assert.ok(!held.has(real.key) && held.has("node/a"));

    await assert.rejects(exchange(b, tier, AbortSignal.abort(new Error("enough"))), /enough/);
  });
}
