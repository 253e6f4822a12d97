// A type with a history, and a consumer of it.
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { ProgramCluster } from "./program.ts";

const takes = (input) => ({ input, output: z.void() });
export const typeWith = (parts) =>
  defineSession("note", {
    version: 1,
    shards: 3,
    state: z.object({ n: z.int(), text: z.string().optional() }),
    methods: {
      set: takes(z.int()),
      write: takes(z.string()),
      later: takes(z.int()),
      remove: takes(z.boolean()),
    },
    ...parts,
  });
export const note = typeWith({ history: "10m" });
export const hosting = (type) => (node) =>
  node.host(type, {
    create: () => ({ n: 0 }),
    migrate: ({ n }) => ({ n: 100 * n }),
    set: (n, { state }) => void (state.n = n),
    write: (text, { state }) => void (state.text = text),
    later: (input, context) => context.setTimer("t", { method: "set", input, after: "1s" }),
    remove: (eraseHistory, context) => context.delete({ eraseHistory }),
  });
export const alone = async (sim, type = note) =>
  (await ProgramCluster.start(sim, "a", hosting(type))).node("a");
export const request = (id) => ({ metadata: { "request.id": id } });
export const entriesOf = (node, key, type = note) =>
  Array.fromAsync(node.sessions(type).history(key));
export const trailOf = async (...args) =>
  (await entriesOf(...args)).reverse().map((it) =>
    `${it.cause.kind} ${it.before?.n ?? ""}>${it.after?.n ?? ""}`
  );
export const valuesOf = async (node) =>
  Object.fromEntries(
    await Array.fromAsync(node.sessions(note).list(), (it) => [it.key, it.state.n]),
  );
export const healthOf = async (node) => JSON.stringify(await node.health());

/** A consumer's copy of the sessions. */
export class Copy {
  rows = new Map();
  seen = [];
  listings = 0;
  error;

  get values() {
    return Object.fromEntries(Array.from(this.rows, ([key, { n }]) => [key, n]));
  }

  follow(node, type = note) {
    const onListed = ({ listing }) => {
      this.listings++;
      for (const [key, row] of this.rows) if (row.listing !== listing) this.rows.delete(key);
    };
    return node.follow(type, "copy", (changes, { listing }) => {
      if (this.error) throw this.error;
      for (const { key, state } of changes) {
        this.seen.push(`${key}=${state?.n}`);
        if (state === undefined) this.rows.delete(key);
        else this.rows.set(key, { ...state, listing });
      }
    }, { onListed });
  }
}
