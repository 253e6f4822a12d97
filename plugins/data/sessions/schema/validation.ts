/** Checks a stored state against the current schema, and converts it as a call would. */
import { encode } from "@mycnet/protocols/codec";
import {
  type AnySchema,
  inCleanContext,
  parseWhole,
  raceTimeout,
  type SchemaIssue,
  sessionLimits,
} from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import type { SessionType } from "../handlers/session_type.ts";
import type { KeyedState } from "../requests/states.ts";
import { fillDefaults } from "../../../shared/records/state_defaults.ts";
import { checkLimit } from "../../shards/rows/limits.ts";
import { fingerprintOf } from "../../../shared/records/fingerprint.ts";

/** How long `migrate` and the schema have for one state, in ms. */
const convertMs = 5000;

/** The fields that zod and Valibot add to an issue. */
interface DetailedIssue extends SchemaIssue {
  readonly code?: string;
  readonly type?: string;
  readonly expected?: string;
  /** The issues of each option of a union. */
  readonly errors?: readonly (readonly SchemaIssue[])[];
}

/**
 * Names a field that does not match the schema, given a state that has its defaults. It ignores
 * unknown fields. The schema's messages and the keys of records are left out, since they hold data.
 */
export async function mismatchOf(schema: AnySchema, state: unknown): Promise<string | undefined> {
  const [path] = await invalidPaths(schema, state);
  return path && describeMismatch(schema, state, path);
}

/**
 * Returns the paths at which a state does not match the schema. An empty one is the whole state.
 */
export async function invalidPaths(schema: AnySchema, state: unknown): Promise<PropertyKey[][]> {
  const { issues = [] } = await parseWhole(schema, state);
  return issues.filter((it) => !isUnknownField(it))
    .map(({ path = [] }) => path.map((it) => typeof it === "object" ? it.key : it));
}

/** Returns the text of {@linkcode mismatchOf} for one of a state's `invalidPaths`. */
export function describeMismatch(
  schema: AnySchema,
  state: unknown,
  path: readonly PropertyKey[],
): string {
  if (path.length === 0) return "the state as a whole is invalid";
  const { names } = fingerprintOf(schema);
  const shown: string[] = [];
  let value = state;
  for (const key of path) {
    shown.push(Array.isArray(value) || names.has(String(key)) ? String(key) : "*");
    value = value instanceof Map ? value.get(key) : Object(value)[key];
  }
  return `the field "${shown.join(".")}" is ${value === undefined ? "missing" : "invalid"}`;
}

function isUnknownField({ code, type, expected, errors }: DetailedIssue): boolean {
  if (code === "invalid_union") return errors?.some((it) => it.every(isUnknownField)) ?? false;
  return code === "unrecognized_keys" || (type === "strict_object" && expected === "never");
}

/**
 * Returns a state as a type's code would store it: migrated, and with its defaults. That is
 * `stored.state` itself if it is up to date. It throws if the schema or an index refuses the
 * result.
 */
export async function upToDateState(type: SessionType, stored: KeyedState): Promise<Uint8Array> {
  const converting = inCleanContext(() => convert(type, stored));
  const state = await raceTimeout(type.host, convertMs, converting, () => {
    throw new Error(`migrate or the schema did not return within ${convertMs} ms`);
  });
  type.indexing?.check(type, state);
  return state;
}

async function convert(type: SessionType, stored: KeyedState): Promise<Uint8Array> {
  if (stored.stateVersion !== type.stateVersion) {
    return (await type.migrate(stored.key, stored)).state;
  }
  const schema = type.definition.session.state;
  const decoded = decodeState(stored.state);
  const state = fillDefaults(schema, decoded) ? encode(decoded, "state") : stored.state;
  const mismatch = await mismatchOf(schema, decoded);
  if (mismatch !== undefined) throw new Error(`it does not match the schema: ${mismatch}`);
  checkLimit("the session's state", state.length, sessionLimits.stateBytes, "bytes");
  return state;
}
