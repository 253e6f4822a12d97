/** The conformance suite of spore exchanges. */
import assert from "node:assert/strict";
import { encode } from "@mycnet/protocols/codec";
import type { Spore } from "@mycnet/protocols/spore";
import {
  coordination,
  latentExchange,
  messenger,
  peers,
  type Plugin,
  services,
  type SporeExchange,
  sporeExchange,
  spores,
} from "../../core/mod.ts";
import type { Node } from "../../core/node/node.ts";
import type { Sandbox } from "./sandbox.ts";
import {
  type ConformanceFixture,
  type ConformanceOptions,
  declareRules,
  type Rules,
} from "./suite.ts";

/** Options of {@linkcode sporeExchangeConformance}. */
export interface SporeExchangeConformanceOptions<F extends ConformanceFixture = ConformanceFixture>
  extends ConformanceOptions<F> {
  /**
   * Puts a forged spore where other nodes' exchanges find it. By default it goes into the node's
   * table, which suits an exchange that sends its table as it is.
   */
  readonly plant?: (node: Node, spore: Spore, fixture: F) => unknown;
  /** Also checks what nodes need of the exchange once `latent` is off. Default: false. */
  readonly replacesGossip?: boolean;
}

/** Allows for the rounding of times, in ms. */
const skewMs = 100;

/** A full node that has a spore, and a worker that must get it. */
interface Pair {
  readonly from: Node;
  readonly to: Node;
  readonly sender: SporeExchange;
  readonly receiver: SporeExchange;
  /** Replaces the spore by a later version, where the tier allows that. */
  update(): void;
  /** Whether the worker has the latest version. */
  hasArrived(): boolean;
  /** Runs sessions until it has. */
  synchronize(): Promise<void>;
  holds(key: string): boolean;
}

function exchangeOf(node: Node, id: string): SporeExchange {
  const all: SporeExchange[] = [];
  node.with(sporeExchange, (it) => (all.push(it), new DisposableStack()));
  return all.find((it) => it.id === id) ?? assert.fail(`its id is not the instance id "${id}"`);
}

/** @param options.gossip whether the worker runs the built-in gossip. */
async function startPair(sandbox: Sandbox<SporeExchange>, { gossip = true } = {}): Promise<Pair> {
  const { name } = sandbox.plugin;
  const from = await sandbox.node("a", "sclerotia", { raft: { bootstrap: true } });
  const sender = exchangeOf(from, name);
  const { tier } = sender;
  assert.ok(gossip || tier === "latent", `its tier is "${tier}", but the gossip's is "latent"`);
  // Over a link, gossip would carry latent spores whatever the plugin does.
  const isLinked = tier !== "latent" ||
    [peers, services, messenger, coordination].some((it) => sandbox.needs(it));
  const seeds = isLinked ? from.addresses : [];
  const isGossip = sandbox.plugin.provides.id === latentExchange.id;
  const plugins = { tls: isLinked, static: { seeds }, latent: gossip || isGossip };
  const to = await sandbox.node("b", "rhizomorph", plugins);
  const receiver = exchangeOf(to, name);
  const held = to.get(spores).table.tier(tier);
  let latest: Spore | undefined;
  const update = (): void => {
    if (tier !== "latent") return;
    const draft = { kind: "store", subject: "test/key", body: encode(sandbox.host.id()) };
    latest = from.get(spores).publish(draft).spore;
  };
  const hasArrived = (): boolean =>
    latest
      ? held.get(latest.key)?.spore.hash === latest.hash
      : held.has("node/a") && held.has("node/b");
  const synchronize = (): Promise<void> =>
    sandbox.until(`the ${tier} spores of one node reach the other`, async () => {
      for (const it of [sender, receiver]) {
        // The nodes may not be linked yet.
        await it.exchange(sandbox.signal).catch((error) => isLinked || Promise.reject(error));
      }
      return hasArrived();
    });
  update();
  return {
    from,
    to,
    sender,
    receiver,
    update,
    hasArrived,
    synchronize,
    holds: (it) => held.has(it),
  };
}

const rules: Rules<SporeExchange> = {
  async "carries the spores of its tier, and their later versions"(sandbox) {
    const { synchronize, update } = await startPair(sandbox);
    await synchronize();
    update();
    await synchronize();
  },

  async "synchronizes in the background"(sandbox) {
    const { hasArrived } = await startPair(sandbox);
    await sandbox.until("a spore arrives without a call of exchange", hasArrived);
  },

  async "reports its tier, and no spores when nothing has changed"(sandbox) {
    const { sender, receiver, synchronize } = await startPair(sandbox);
    await synchronize();
    await sandbox.until("a session sends, merges and refuses nothing", async () => {
      let count = 0;
      for (const it of [sender, receiver]) {
        const { tier, sent, merged, refused } = await it.exchange(sandbox.signal);
        assert.equal(tier, it.tier);
        count += sent + merged.length + refused.length;
      }
      return count === 0;
    });
  },

  async "rejects with the reason of an aborted signal"(sandbox) {
    const { receiver, synchronize } = await startPair(sandbox);
    await synchronize();
    await assert.rejects(receiver.exchange(AbortSignal.abort(new Error("enough"))), /enough/);
  },
};

/** The further rules for an exchange that replaces the gossip. */
const replacementRules: Rules<SporeExchange> = {
  async "carries every kind of spore"(sandbox) {
    const { from, synchronize, holds } = await startPair(sandbox, { gossip: false });
    await synchronize();
    const { key } = from.get(spores)
      .publish({ kind: "store", subject: "test/bound", body: encode(0), bound: true }).spore;
    const expected = {
      "node/a": "a node's entry arrives",
      "services/a": "a node's services arrive: pass ages to Spores.merge",
      [key]: "a bound value arrives",
    };
    for (const [key, what] of Object.entries(expected)) await sandbox.until(what, () => holds(key));
  },

  async "keeps the bound spores of a running node"(sandbox) {
    const { from, to, sender, receiver, synchronize } = await startPair(sandbox, { gossip: false });
    await synchronize();
    if (to.get(peers).link("a") !== undefined) return; // The link shows that the node runs.
    const sent = from.get(spores).table;
    const own = to.get(spores);
    await sandbox.until("a session without changes tells that the node still runs", async () => {
      const { revision } = sent;
      await sender.exchange(sandbox.signal);
      const sinceMs = own.now.monotonicMs + skewMs;
      await sandbox.host.sleep(2 * skewMs, sandbox.signal);
      for (const it of [sender, receiver]) await it.exchange(sandbox.signal);
      const { now } = own;
      return sent.revision === revision && now.monotonicMs - own.table.ageMs("a", now) > sinceMs;
    });
  },
};

/** Declares a test for each rule of the `SporeExchange` contract. */
export function sporeExchangeConformance<F extends ConformanceFixture>(
  plugin: Plugin<SporeExchange>,
  options: SporeExchangeConformanceOptions<F> = {},
): void {
  const { plant, replacesGossip = false, ...common } = options;
  declareRules([sporeExchange, latentExchange], plugin, common, {
    ...rules,
    ...(replacesGossip ? replacementRules : {}),
    async "reports a forged spore as refused, and keeps the others"(sandbox, fixture) {
      const { from, sender, receiver, synchronize, update, holds } = await startPair(sandbox);
      await synchronize();
      const own = from.get(spores);
      const kind = sender.tier === "latent" ? "store" : "network";
      const { key } = forge();
      function forge(): Spore {
        const real = own.sign(sender.tier, { kind, subject: "forged", body: encode({ epoch: 9 }) });
        return { ...real, signed: [real.signed[0], new Uint8Array(64), real.signed[2]] };
      }
      async function receiverRefuses(): Promise<boolean> {
        const { refused } = await receiver.exchange(sandbox.signal);
        assert.ok(!holds(key), "the forged spore was stored: use Spores.merge");
        return refused.some((it) => it.key === key && it.check === "cryptographic");
      }
      // A background session may meet or repair the forgery first, so each try plants a new one.
      await sandbox.until("a session refuses the forged spore", async () => {
        if (plant !== undefined) {
          await plant(from, forge(), fixture!);
          return await receiverRefuses();
        }
        own.table.put({ spore: forge(), value: undefined, provableUntil: Infinity });
        // The receiver goes first. Gossip checks only a few bad signatures per round, and the
        // sender's session could use them all up.
        if (await receiverRefuses()) return true;
        await sender.exchange(sandbox.signal);
        return await receiverRefuses();
      });
      update();
      await synchronize();
    },
  });
}
