/** A session as one line of JSON, for exports and imports. */
import { decode, encode } from "@mycnet/protocols/codec";
import { type StoredTimer, timerToTuple } from "@mycnet/protocols/sessions";
import { z } from "zod";
import { sessionLimits, textOf } from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import { checked } from "../../../shared/http/body.ts";
import { fromJsonValue, parseJson, toJsonValue } from "../../../shared/http/json_values.ts";
import type { VersionedState } from "../requests/states.ts";
import { checkLimit } from "../../shards/rows/limits.ts";
import type { PlannedWrite } from "./writer.ts";

/** The JSON encoding that tells undefined from null. */
const encoding = 2;

const timerSchema = z.lazy(() =>
  z.strictObject({
    name: z.string(),
    method: z.string(),
    dueAt: z.iso.datetime({ offset: true }),
    input: z.unknown().optional(),
    everyMs: z.number().min(1).optional(),
    attempts: z.int().min(1).optional(),
  })
);
const lineSchema = z.lazy(() =>
  z.strictObject({
    key: z.string(),
    stateVersion: z.int().min(1).optional(),
    stored: z.boolean().optional(),
    state: z.unknown().refine((it) => it !== undefined, "is missing"),
    timers: z.array(timerSchema).max(sessionLimits.timers)
      .refine((all) => new Set(all.map((it) => it.name)).size === all.length, "repeats a name")
      .optional(),
  })
);

/** The last time with a year of four digits. A parked timer is due later than that. */
const lastTime = Date.UTC(9999, 11, 31);

/** Returns a session's line. */
export function lineOf(
  key: string,
  { stateVersion, state }: VersionedState,
  timers: readonly StoredTimer[],
): object {
  const line = { key, stateVersion, state: valueJson(state) };
  if (timers.length === 0) return line;
  return {
    ...line,
    timers: timers.map(({ name, due, method, input, policy }) => ({
      name,
      method,
      dueAt: new Date(Math.min(due, lastTime)).toISOString(),
      input: valueJson(input),
      everyMs: policy?.everyMs || undefined,
      attempts: policy?.attempts || undefined,
    })),
  };
}

/** Parses a line into a write. For a bad line, it returns a reason that names the field. */
export function writeOfLine(text: string): PlannedWrite {
  try {
    const { key, stateVersion, stored, state, timers } = checked(parseJson(text), lineSchema);
    return {
      key,
      stateVersion,
      ...stored && { isStored: true },
      state: valueBytes(state, "state"),
      timers: timers?.map(storedTimer).map(timerToTuple),
    };
  } catch (error) {
    return { key: "", reason: textOf(error) };
  }
}

function storedTimer(timer: z.output<typeof timerSchema>, at: number): StoredTimer {
  const { name, method, everyMs = 0, attempts = 0 } = timer;
  const due = Date.parse(timer.dueAt);
  const input = valueBytes(timer.input, `timers.${at}.input`);
  checkLimit(`timers.${at}`, name.length + input.length, sessionLimits.timerBytes, "bytes");
  return { name, due, method, input, failures: 0, policy: { everyMs, start: due, attempts } };
}

/** Returns an encoded value as JSON. One that JSON cannot hold becomes `{ $msgpack: base64 }`. */
function valueJson(bytes: Uint8Array): unknown {
  try {
    const value = decodeState(bytes);
    if (value === undefined) return { $undefined: true };
    if (!isPacked(value)) return toJsonValue(value, encoding);
  } catch {
    // It is packed below.
  }
  return { $msgpack: bytes.toBase64() };
}

function valueBytes(json: unknown, field: string): Uint8Array {
  const value = isPacked(json)
    ? decode(Uint8Array.fromBase64(json.$msgpack))
    : fromJsonValue(json, field, encoding);
  return encode(value, field);
}

function isPacked(value: unknown): value is { $msgpack: string } {
  return typeof Object(value).$msgpack === "string" && Object.keys(value!).length === 1;
}
