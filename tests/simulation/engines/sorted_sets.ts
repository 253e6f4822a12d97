// A third engine, which uses only the contract: sets whose members are ordered by a score.
import { decode, encode } from "@mycnet/protocols/codec";
import { z } from "zod";
import { defineSession } from "../../../mod.ts";
import { capability, definePlugin } from "../../../plugin.ts";
import { EngineClient } from "../../../plugins/data/shards/requests/engine_client.ts";
import { shards } from "../../../plugins/data/shards/contract.ts";
import type { EngineShard } from "../../../plugins/data/shards/engines/engine.ts";
import { outboxOf, outboxReceivers } from "../../../plugins/data/shards/outbox/receiver.ts";

type Gain = readonly [member: string, points: number];
type Batch = { gains: Gain[]; from?: readonly [sender: string, sequence: number] };

interface Requests {
  add(batch: Batch): null;
  ranking(input: null): Gain[];
  countMembers(input: null): number;
}

const maxGains = 100;
const write = { input: z.any(), output: z.any() };
const read = { ...write, readOnly: true };
const methods = { add: write, ranking: read, countMembers: read };
const type = {
  ...defineSession("sorted-sets", { version: 1, shards: 3, state: z.unknown(), methods }),
  placement: "group" as const,
};

export const sortedSets = capability<EngineClient<Requests>>("sorted-sets");

/** Has a member gain points if a session's handler commits. */
export function addInHandler(context: object, set: string, gain: Gain): void {
  outboxOf(context, "add").send({ type: type.name, key: set }, { gains: [gain] });
}

/** A set has the rows `score/<member>`, `rank/<score>/<member>` and `from/<sender>`. */
function startEngine(shard: EngineShard) {
  const numberAt = (key: string) => Number(decode(shard.get(key) ?? encode(0)));
  const add = (set: string, { gains, from }: Batch, context) => {
    const senderRow = `${set}/from/${from?.[0]}`;
    const scoreRow = (member: string) => `${set}/score/${member}`;
    const rankRow = (member: string, score: number) =>
      `${set}/rank/${`${score}`.padStart(10, "0")}/${member}`;
    const keys = [senderRow, ...gains.map(([member]) => scoreRow(member))];
    return shard.load(keys, context, () => {
      if (from !== undefined && from[1] <= numberAt(senderRow)) return null;
      const rows = new Map<string, Uint8Array | undefined>();
      for (const [member, own] of Map.groupBy(gains, ([member]) => member)) {
        const before = numberAt(scoreRow(member));
        const score = own.reduce((sum, [, points]) => sum + points, before);
        rows.set(rankRow(member, before), undefined);
        rows.set(rankRow(member, score), encode([member, score]));
        rows.set(scoreRow(member), encode(score));
      }
      if (from !== undefined) rows.set(senderRow, encode(from[1]));
      shard.write(Array.from(rows, ([key, value]) => ({ key, value })), { context, result: null });
      return null;
    });
  };
  const rowsOf = (prefix: string) => [...shard.scan(prefix, prefix)];
  return {
    call(method: string, input, context) {
      const set = context.sessionCall.key;
      if (method === "add") return add(set, input, context);
      if (method === "ranking") return rowsOf(`${set}/rank/`).map(([, value]) => decode(value));
      return rowsOf("").filter(([key]) => key.includes("/score/")).length;
    },
    isEmpty: () => rowsOf("").length === 0,
    committed() {},
  };
}

function newLimit() {
  let count = 0;
  const tryAdd = ({ gains }: Batch): boolean => {
    count += gains.length;
    return count <= maxGains;
  };
  const add = (batch: Batch): void => {
    if (!tryAdd(batch)) throw new RangeError(`a handler may add at most ${maxGains} gains`);
  };
  return { tryAdd, add };
}

export default definePlugin({
  name: "sorted-sets",
  summary: "Sorted sets, for tests.",
  provides: sortedSets,
  needs: { shards },
  config: z.strictObject({}),
  setup({ needs, own, contribute }) {
    const client = new EngineClient<Requests>(type, needs.shards.keyClient);
    own(needs.shards.hostEngine(type, { start: startEngine }));
    contribute(outboxReceivers, {
      type: type.name,
      newLimit,
      merge: (batches: Batch[]) => ({ gains: batches.flatMap((it) => it.gains) }),
      deliver: ({ key }, batch: Batch, signal) => client.ask(key, "add", batch, { signal }),
    });
    return client;
  },
});
