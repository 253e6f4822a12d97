/**
 * The `primary` plugin: spores committed by consensus.
 *
 * They are kept in one table of the coordination store, which every node with this plugin watches.
 * That table is authoritative: spores missing from it are dropped here, so after a restore the
 * backup's contents apply again. Any node can write to the store, so each spore must still be
 * signed by a full node. One elected full node commits the nodes' entries, with conditional writes.
 * Without a quorum the tier stays as last seen.
 */
import { encode } from "@mycnet/protocols/codec";
import { maySignSpores, readSpore, type SporeOutcome } from "@mycnet/protocols/spore";
import { z } from "zod";
import {
  type Coordination,
  coordination,
  definePlugin,
  duration,
  errorFields,
  identity,
  type Plugin,
  SerialQueue,
  type SporeDraft,
  type SporeExchange,
  sporeExchange,
  type SporeExchangeResult,
  type Spores,
  spores,
  type TableChanges,
} from "../../core/mod.ts";
import { hasher } from "./kinds.ts";
import { contest, nodeDrafts, ownHistory, standAsWriter } from "./registry.ts";
import { adoptionMs } from "./signers.ts";
import { tryDecode } from "../shared/encoding/decoding.ts";

const table = "spores";
const tier = "primary";
const partner = "coordination";
/** Maximum spores per transaction. */
const batch = 64;

/** The primary spore plugin. */
const plugin: Plugin<SporeExchange> = definePlugin({
  name: "primary",
  summary: "Commits the cluster's history and node list by consensus, as signed spores.",
  provides: sporeExchange,
  needs: { spores, identity, coordination },
  config: z.strictObject({
    interval: duration("10s", { minMs: 100 }).describe(
      "How often the elected node commits changes.",
    ),
  }).meta({ "x-remote": ["interval"] }),
  setup(
    { id, config, host, own, signal, needs: { spores, identity, coordination: engine } },
  ) {
    const { self } = identity;
    if (identity.credentials === undefined) {
      host.log.warn(
        "Primary spores are neither signed nor verified, because this node has no keys. " +
          "Run `mycnet init` to get encryption level high.",
      );
    }
    const mirror = new PrimaryMirror(spores, engine);
    const following = (async () => {
      while (!signal.aborted) {
        await mirror.follow(signal).catch((error) => {
          host.log.warn("Failed to watch primary spores; retrying.", errorFields(error));
        });
        await host.sleep(config.interval, signal).catch(() => {});
      }
    })();
    own({ [Symbol.asyncDispose]: () => following });
    const candidacy = maySignSpores(tier, { type: self.type, trust: spores.trust })
      ? own(standAsWriter({ host, engine, owner: self.id }, id, async (leadership) => {
        while (true) {
          await mirror.exchange(true, leadership.signal);
          await host.sleep(config.interval, leadership.signal);
        }
      }))
      : undefined;
    return { id, tier, exchange: (signal) => mirror.exchange(candidacy?.elected === true, signal) };
  },
});
export default plugin;

/** Mirrors the coordination store's table into this node's primary tier. */
class PrimaryMirror {
  readonly #spores: Spores;
  readonly #engine: Coordination;
  readonly #turns = new SerialQueue(16, "exchanges with the coordination store are already queued");
  /** The last revision applied, so that a slow response cannot undo a later change. */
  #revision = 0;

  constructor(spores: Spores, engine: Coordination) {
    this.#spores = spores;
    this.#engine = engine;
  }

  async follow(signal: AbortSignal): Promise<void> {
    for await (const news of this.#engine.watch(table, signal)) await this.#take(news);
  }

  async exchange(isElected: boolean, signal: AbortSignal): Promise<SporeExchangeResult> {
    signal.throwIfAborted();
    const view = await this.#engine.read(table, { signal });
    const outcome = await this.#take({ kind: "view", ...view });
    const revisions = new Map(view.entries.map((it) => [it.key, it.revision]));
    const sent = isElected ? await this.#commit(revisions, signal) : 0;
    return { tier, partner, ...outcome, sent };
  }

  #take({ kind, revision, entries }: TableChanges): Promise<SporeOutcome> {
    const spores = this.#spores;
    return this.#turns.take(async () => {
      if (revision < this.#revision) return { merged: [], refused: [], sent: 0 };
      this.#revision = revision;
      const held = spores.table.tier(tier);
      const gone = new Set(kind === "view" ? held.keys() : entries.map((it) => it.key));
      const signed = entries.flatMap(({ key, value }) => {
        if (value === undefined) return [];
        const spore = readSpore(tryDecode(value), hasher);
        if (spore?.key !== key) return [null]; // Rejected: not a spore for this key.
        const before = held.get(key)?.spore;
        // Compare the signature too. With an invalid one, the same content would be rejected by
        // later readers.
        const isSame = before && hasher(encode(before.signed)) === hasher(value);
        if (isSame || spore.clock > (before?.clock ?? 0)) gone.delete(key);
        return [spore.signed];
      });
      for (const key of gone) spores.table.drop(tier, key);
      const outcome = await spores.merge(tier, signed, partner);
      for (const { key } of outcome.refused) spores.table.drop(tier, key);
      return outcome;
    });
  }

  /**
   * Updates the store's table from this node's knowledge. @returns The number of spores written.
   */
  async #commit(revisions: ReadonlyMap<string, number>, signal: AbortSignal): Promise<number> {
    const spores = this.#spores;
    const history = await ownHistory(this.#engine, signal);
    if (contest(spores.table, history) !== undefined) return 0;
    const network = {
      kind: "network",
      subject: history.id,
      body: encode({ epoch: history.epoch }),
    };
    const due = new Map<string, SporeDraft | undefined>(
      revisions.keys().map((it) => [it, undefined]),
    );
    for (const draft of [network, ...nodeDrafts(spores.table)]) {
      const key = `${draft.kind}/${draft.subject}`;
      const held = spores.table.tier(tier).get(key);
      const lasts = held !== undefined && held.provableUntil > spores.now.wallMs + adoptionMs;
      if (lasts && held.spore.body.toHex() === draft.body.toHex()) due.delete(key);
      else due.set(key, draft);
    }
    let sent = 0;
    for (const rest = [...due]; rest.length > 0;) {
      const then = rest.splice(0, batch).map(([key, draft]) => (
        { table, key, value: draft && encode(spores.sign(tier, draft).signed) }
      ));
      const unchanged = then.map(({ key }) => ({ table, key, revision: revisions.get(key) ?? 0 }));
      const { held } = await this.#engine.commit({ if: unchanged, then }, { signal });
      if (held) sent += then.filter((it) => it.value !== undefined).length;
    }
    return sent;
  }
}
