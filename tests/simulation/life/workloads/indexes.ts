/** A unique index, and a live query. Both must agree with a scan. Release 2 adds an index. */
import { z } from "zod";
import { codeOf, defineSession, type Node } from "../../../../mod.ts";
import type { Life } from "../life.ts";
import type { Workload } from "../workload.ts";
import { sleep, Watch } from "../watch.ts";

const guestOf = (release: number) =>
  defineSession("guest", {
    version: release,
    stateVersion: 1,
    shards: 2,
    state: z.object({ seat: z.int().optional(), row: z.int(), moves: z.array(z.string()) }),
    methods: {
      move: { input: z.object({ id: z.string(), seat: z.int() }), output: z.void() },
      linger: { input: z.void(), output: z.void() },
    },
    indexes: {
      bySeat: { on: ["seat"], unique: true },
      byRow: { on: ["row"] },
      ...release > 1 && { byPlace: { on: ["row", "seat"] } },
    },
  });
const guest = guestOf(1);
const firstRow = (node: Node) => node.sessions(guest).index("byRow", { row: 1 });
const keysOf = (items: readonly { key: string }[]) => items.map((it) => it.key).sort();

export function indexes(life: Life): Workload {
  const { random } = life.sim;
  const ledger = life.ledgers.open("restore");
  const watch = new Watch(life, "the live query", async function* (node) {
    for await (const items of firstRow(node).watch()) yield keysOf(items);
  });
  return {
    host(node, release) {
      node.host(guestOf(release), {
        create: () => ({ row: 0, moves: [] }),
        linger: () => sleep(200),
        move({ id, seat }, { state }) {
          state.seat = seat;
          state.row = 1 + seat % 2;
          state.moves.push(id);
        },
      });
    },
    start: (node) => watch.start(node),
    async request(node, id) {
      try {
        await node.session(guest, `guest-${random.below(5)}`).move({ id, seat: random.below(10) });
        ledger.acknowledge(id);
      } catch (error) {
        if (codeOf(error) !== "unique_violation") throw error;
      }
      await firstRow(node).count();
    },
    excessRequest: (node, options) =>
      random.pick<() => Promise<unknown>>([
        () => firstRow(node).count(options),
        () => firstRow(node).page(options),
        () => Array.fromAsync(node.sessions(guest).list(options)),
        () => node.session(guest, "busy").linger(undefined, options),
      ])(),
    async check(node) {
      const all = await Array.fromAsync(node.sessions(guest).list());
      const problems = ledger.compare(all.flatMap((it) => it.state.moves));
      for (const { key, state: { seat } } of all) {
        const { items } = await node.sessions(guest).index("bySeat", { seat: seat! }).page();
        if (`${keysOf(items)}` !== key) problems.push(`the seat of ${key} has [${keysOf(items)}]`);
      }
      return [...problems, ...watch.compare(keysOf(all.filter((it) => it.state.row === 1)))];
    },
  };
}
