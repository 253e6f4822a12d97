/** Sessions as JSON, for the admin endpoint and for the export of a backup. */
import { toJsonValue } from "../http/json_values.ts";
import { decodeState } from "../encoding/stored_state.ts";
import type { SessionImage } from "./blocks.ts";

/** A timer. Times are in ISO 8601. */
export interface TimerJson {
  readonly name: string;
  readonly method: string;
  readonly dueAt: string | undefined;
  /** The number of failed runs in a row. */
  readonly failures: number;
  /** True if it keeps killing its host, and no longer runs. */
  readonly parked?: true | undefined;
  readonly input?: unknown;
  readonly everyMs?: number | undefined;
  readonly attempts?: number | undefined;
}

/** A whole session. */
export interface SessionJson {
  readonly key: string;
  readonly stateVersion: number;
  readonly state?: unknown;
  readonly changedAt: string | undefined;
  readonly timers: readonly TimerJson[];
  readonly events: readonly { readonly sequence: number; readonly value: unknown }[];
}

/** The response of `GET /api/v1/sessions/:type/session`. */
export interface SessionDetails extends SessionJson {
  readonly type: string;
  /** The size of the encoded state. */
  readonly bytes: number;
  readonly shard: number;
  readonly owner: string | undefined;
}

/** The response of `GET /api/v1/sessions/:type/keys`. */
export interface SessionPage {
  readonly sessions: readonly (Omit<SessionJson, "events"> & { readonly bytes: number })[];
  /** The `after` of the next page. Absent at the end. */
  readonly next?: string;
}

/** Returns a time in ISO 8601, or undefined for 0 and for one that no date can hold. */
export function timeJson(ms: number | undefined): string | undefined {
  return ms ? new Date(ms).toJSON() ?? undefined : undefined;
}

/** Decodes a stored value. One that JSON cannot hold, such as an `Error`, keeps its bytes. */
export function storedJson(bytes: Uint8Array): unknown {
  try {
    return toJsonValue(decodeState(bytes));
  } catch {
    return { $msgpack: bytes.toBase64() };
  }
}

/** Converts a session. */
export function sessionJson(image: SessionImage): SessionJson {
  const [key, stateVersion, state, changedAt, , timers = [], events] = image;
  const [, dropped, values] = events ?? [0, 0, []];
  return {
    key,
    stateVersion,
    state: storedJson(state),
    changedAt: timeJson(changedAt),
    timers: timers.map(([name, due, method, input, failures, policy, , losses]) => ({
      name,
      method,
      input: storedJson(input),
      dueAt: timeJson(due),
      failures,
      parked: (losses?.[2] === "parked" && losses[1] === due) || undefined,
      everyMs: policy?.[0] || undefined,
      attempts: policy?.[2] || undefined,
    })),
    events: values.map((it, at) => ({ sequence: dropped + 1 + at, value: storedJson(it) })),
  };
}
