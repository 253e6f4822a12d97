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
    shards: 3,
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
const ordinarySeats = 10;
const firstRow = (node: Node) => node.sessions(guest).index("byRow", { row: 1 });
const keysOf = (items: readonly { key: string }[]) => items.map((it) => it.key).sort();

export function indexes(life: Life): Workload {
  const { random } = life.sim;
  const ledger = life.ledgers.open("restore");
  const watch = new Watch(life, "the live query", async function* (node) {
    for await (const items of firstRow(node).watch()) yield keysOf(items);
  });
  let lastSeat = ordinarySeats;

  async function move(node: Node, key: string, id: string, seat: number): Promise<void> {
    try {
      await node.session(guest, key).move({ id, seat });
      ledger.acknowledge(id);
    } catch (error) {
      if (codeOf(error) !== "unique_violation") throw error;
    }
  }

  /** New guests want the same new seat at once. They never move again, so a duplicate would stay. */
  async function race(node: Node, id: string): Promise<void> {
    const seat = ++lastSeat;
    const keys = ["a", "b", "c"].map((it) => `${id}-${it}`);
    await Promise.all(keys.map((key) => move(node, key, key, seat)));
  }

  return {
    host(node, release) {
      node.host(guestOf(release), {
        create: () => ({ row: 0, moves: [] }),
        linger: () => sleep(200),
        move({ id, seat }, { state }) {
          state.seat = seat;
          state.row = seat < ordinarySeats ? 1 + seat % 2 : 0;
          state.moves.push(id);
        },
      });
    },
    start: (node) => watch.start(node),
    async request(node, id) {
      if (random.chance(0.4)) await race(node, id);
      else await move(node, `guest-${random.below(5)}`, id, random.below(ordinarySeats));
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
