/** The JSON Lines of `mycnet backup export`. */
import { decode } from "@mycnet/protocols/codec";
import { type Job, jobLayout } from "../../../plugins/data/queues/state/jobs.ts";
import type { Block, SessionImage } from "../../../plugins/shared/backup/blocks.ts";
import { sessionJson, storedJson, timeJson } from "../../../plugins/shared/backup/json.ts";
import { cronTable } from "../../../plugins/shared/coordination/cron_records.ts";
import { queuesTypeName } from "../../../plugins/shared/shards/internal_types.ts";
import type { JobBatch } from "../../../plugins/data/shared/jobs.ts";
import { routingTable } from "../../../plugins/shared/stores/tables.ts";

/** Returns one object for each item of a block. */
export function linesOf(block: Block): object[] {
  if (block.kind === "header") return [{ ...block, takenAt: timeJson(block.takenAt) }];
  if (block.kind === "sessions") {
    const { type, sessions, results } = block;
    return [
      ...sessions.map((it) => ({ kind: "session", type, ...sessionJson(it) })),
      ...type === queuesTypeName ? sessions.flatMap(jobLines) : [],
      ...results.filter(([key]) => key === "").map(([, place, , value]) => ({
        kind: "outbox",
        type,
        queue: place.split("/", 1)[0],
        ...batchFields((decode(value) as Uint8Array[])[1]),
      })),
      ...results.filter(([key]) => key !== "").map(([key, idempotencyKey, expiresAt, value]) => ({
        kind: "idempotency",
        type,
        key,
        idempotencyKey,
        result: storedJson((decode(value) as Uint8Array[])[1]),
        expiresAt: timeJson(expiresAt),
      })),
    ];
  }
  const { tier, table, records } = block;
  return records.map(([key, bytes, expiresAt]) => {
    const value = storedJson(bytes);
    if (table === cronTable) return { kind: "cron", name: key.slice("job:".length), value };
    if (table === routingTable) return { kind: "routing", service: key, value };
    const store = table.slice("store/".length);
    return { kind: "store", store, tier, key, value, expiresAt: timeJson(expiresAt) };
  });
}

/** A job has one line, from the row that holds its input. */
function jobLines([key, , bytes]: SessionImage): object[] {
  const [, queue, row, id] = /^([^/]+)\/(job|input)\/(.*)$/s.exec(key) ?? [];
  if (row === undefined) return [];
  const value = decode(bytes);
  const stored = Array.isArray(value) ? jobLayout.unpack(value) : value;
  const input = row === "input" ? stored : (stored as Job).input;
  return input instanceof Uint8Array ? [{ kind: "job", queue, id, input: storedJson(input) }] : [];
}

function batchFields(bytes: Uint8Array): object {
  const { jobs } = decode(bytes) as Partial<JobBatch>;
  return { batch: storedJson(bytes), inputs: jobs?.map((it) => storedJson(it.input)) };
}
