/** Calls, bulk operations and undo. A consumer that fails or refuses keys must still copy every change. */
import { z } from "zod";
import { defineSession } from "../../../../mod.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";
import { sleep } from "../watch.ts";

const tally = defineSession("tally", {
  version: 1,
  shards: 2,
  history: "1d",
  state: z.int(),
  methods: { step: { input: z.void(), output: z.void() } },
});
const keys = [..."abcdef"];

export function history({ sim }: Life): Workload {
  const copy = new Map<string, { state: number | undefined; listing: string; position: number }>();
  let lastEpoch = 0;
  const isFenced = (epoch) => {
    lastEpoch = Math.max(lastEpoch, epoch);
    return epoch < lastEpoch;
  };
  const apply = (changes, { listing, epoch }) => {
    if (isFenced(epoch)) throw new Error("a later consumer has written");
    for (const { key, state, position, cause } of changes) {
      const known = copy.get(key)?.listing === listing ? copy.get(key) : undefined;
      if (known && position <= known.position) continue;
      if (known && cause?.kind === "call" && (state ?? 0) !== ((known.state ?? 0) + 1) % 5) {
        sim.fail(`the feed took ${key} from ${known.state} to ${state}`);
      }
      if (cause?.name === "update" && state !== 2) sim.fail(`an update left ${key} at ${state}`);
      copy.set(key, { state, listing, position });
    }
  };
  const refuseLast = (changes, context) => {
    const { key } = changes.at(-1);
    apply(changes.filter((it) => it.key !== key), context);
    context.setAside(key, "the consumer's database has refused it");
    // Its next change need not follow the last that the copy has.
    if (copy.has(key)) copy.get(key).listing = "refused";
  };
  let batches = 0;
  /** A key's retries back off for minutes, so a run of bad luck would outlast the wait for health. */
  const failuresInRow = new Map<string, number>();
  const consume = async (changes, context) => {
    await sleep(50);
    batches++;
    const { key } = changes.at(-1) ?? {};
    const failures = failuresInRow.get(key) ?? 0;
    const fails = failures < 2 && (batches % 7 === 0 || batches % 3 === 0);
    failuresInRow.set(key, fails ? failures + 1 : 0);
    if (!fails) return apply(changes, context);
    if (batches % 7 === 0) return refuseLast(changes, context);
    apply(changes.slice(0, changes.length / 2), context);
    throw new Error("the consumer has lost its database");
  };
  const onListed = ({ listing, epoch }) => {
    apply([], { listing, epoch });
    for (const [key, row] of copy) if (row.listing !== listing) copy.delete(key);
  };
  return {
    host(node) {
      node.host(tally, {
        create: () => 0,
        step(_, context) {
          context.state++;
          if (context.state === 5) context.delete();
        },
      });
      node.follow(tally, "copy", consume, { onListed });
    },
    async request(node, id) {
      await node.session(tally, sim.random.pick(keys)).step();
      if (node.self.type !== "sclerotia" || sim.random.pick(keys) !== "a") return;
      const all = node.sessions(tally);
      const prefix = `${id}/`;
      await all.importMany([{ key: prefix, state: 1 }]);
      const update = await all.updateMany({ prefix }, (_, session) => session.state++);
      await all.undo(update.id);
      await all.deleteMany({ prefix });
    },
    async check(node) {
      const listed = new Map(
        await Array.fromAsync(node.sessions(tally).list(), (it) => [it.key, it.state]),
      );
      return [...listed.keys(), ...copy.keys()].filter((key) =>
        listed.get(key) !== copy.get(key)?.state
      )
        .map((key) => `${key} is ${listed.get(key)}, but ${copy.get(key)?.state} in the copy`);
    },
  };
}
