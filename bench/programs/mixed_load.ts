/** The workloads of bench/mixed.ts, on any store of records. */
import { load, type LoadOptions, type Start } from "../lib/load.ts";
import type { Commands } from "../lib/program.ts";

export const fieldCount = 10;
export const pageSize = 20;
const recordsPerOwner = 50;

/** Names a record. `at` is unique. */
export interface RecordId {
  readonly owner: number;
  readonly at: number;
}

/** One side of the comparison. */
export interface RecordStore {
  put(id: RecordId, fields: string[]): Promise<unknown>;
  set(id: RecordId, field: number, text: string): Promise<unknown>;
  read(id: RecordId): Promise<{ readonly at: number }>;
  page(owner: number): Promise<readonly unknown[]>;
}

const below = (limit: number): number => Math.floor(Math.random() * limit);

/** Returns 100 random characters. */
export function newText(): string {
  return crypto.getRandomValues(new Uint8Array(75)).toBase64();
}

/** Draws numbers below `count` by a Zipfian distribution with the exponent 0.99. */
function zipfian(count: number): () => number {
  let total = 0;
  const sums = Array.from({ length: count }, (_, rank) => total += (rank + 1) ** -0.99);
  return () => {
    const wanted = Math.random() * total;
    let low = 0;
    let high = count - 1;
    while (low < high) {
      const middle = (low + high) >> 1;
      if (sums[middle] < wanted) low = middle + 1;
      else high = middle;
    }
    return low * 7919 % count; // Scatters the popular records.
  };
}

/** Returns the commands that fill a store and load it. */
export function mixedCommands(store: RecordStore, records: number): Commands {
  const owners = Math.floor(records / recordsPerOwner);
  const idOf = (at: number): RecordId => ({ owner: at % owners, at });
  const popular = zipfian(records);
  const mix = (updateShare: number): Start => async (done) => {
    const id = idOf(popular());
    if (Math.random() < updateShare) await store.set(id, below(fieldCount), newText());
    else if ((await store.read(id)).at !== id.at) throw new Error("a wrong record");
    done();
  };
  const page: Start = async (done) => {
    if ((await store.page(below(owners))).length !== pageSize) throw new Error("a short page");
    done();
  };
  const update = mix(1);
  const pageB: Start = (done) => Math.random() < 0.05 ? update(done) : page(done);
  const starts = {
    A: mix(0.5),
    B: mix(0.05),
    C: mix(0),
    update,
    page,
    "page B": pageB,
  };
  let filled = 0;
  return {
    /** Stores some more records. Returns true once all are there. */
    async fill() {
      const end = Math.min(records, filled + 10_000);
      await Promise.all(Array.from({ length: 128 }, async () => {
        while (filled < end) {
          await store.put(idOf(filled++), Array.from({ length: fieldCount }, newText));
        }
      }));
      return filled === records;
    },
    load: (options) => load(starts, options as LoadOptions),
    /** Runs workload B, and counts the answers of each step of time. */
    async timeline(argument) {
      const options = argument as LoadOptions & { stepMs: number };
      const counts = new Array<number>(options.ms / options.stepMs).fill(0);
      const startMs = performance.now();
      const counted: Start = (done) =>
        starts.B(() => {
          const step = Math.floor((performance.now() - startMs) / options.stepMs);
          if (step < counts.length) counts[step]++;
          done();
        });
      await load({ counted }, { ...options, what: "counted" });
      return counts;
    },
  };
}
