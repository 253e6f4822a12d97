/**
 * Finds the stored fields that new code no longer sees.
 *
 * Comparing two states cannot tell a field that `migrate` has renamed and converted from one that it
 * has lost. So the field is varied, and the state migrated again. A field is lost if that changes the
 * result in none of the sessions.
 */
import { isDeepStrictEqual } from "node:util";
import { encode } from "@mycnet/protocols/codec";
import { isPlain, parseValue, type SessionFinding } from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import type { SessionType } from "../handlers/session_type.ts";
import type { KeyedState } from "../requests/states.ts";
import { childrenOf, type FieldPath, fieldsOf, hasData, varied } from "./field_paths.ts";
import { upToDateState } from "./validation.ts";

/** The keys of a record count as fields, and may differ in every session. */
const maxFields = 10_000;
/** The small one stays within a schema's bounds, and the large ones survive rounding. */
const distances = [1, 1e11, -1e11];

/** A field that some sessions do not keep as it is. */
interface ChangedField extends Pick<KeyedState, "key" | "stateVersion"> {
  readonly path: FieldPath;
  isUsed: boolean;
  sessions: number;
}

/** A session, and its state as the new code sees it. */
interface Conversion {
  readonly stored: KeyedState;
  readonly seen: unknown;
}

/** The lost fields of one type. */
export class LostFields {
  readonly #type: SessionType;
  /** By version and path. */
  readonly #fields = new Map<string, ChangedField>();

  constructor(type: SessionType) {
    this.#type = type;
  }

  /** Compares a session with its up-to-date state. */
  async add(stored: KeyedState, state: Uint8Array): Promise<void> {
    const seen = await this.#declaredPart(state);
    await this.#compare({ stored, seen }, [], [decodeState(stored.state)], [seen]);
  }

  /** Yields the findings, once all sessions have been added. */
  *findings(): Generator<SessionFinding> {
    const type = this.#type.name;
    for (const { key, stateVersion, path, isUsed, sessions } of this.#fields.values()) {
      if (isUsed) continue;
      const field = path.join(".");
      const what = path.length === 0 ? "the stored state" : `the stored field "${field}"`;
      const reason = stateVersion === this.#type.stateVersion
        ? `the schema does not have ${what}`
        : `migrate does not carry ${what} into the new schema`;
      yield { type, key, stateVersion, outcome: "losesField", sessions, field, reason };
    }
  }

  async #compare(
    conversion: Conversion,
    path: FieldPath,
    before: readonly unknown[],
    after: readonly unknown[],
  ): Promise<void> {
    if (isDeepStrictEqual(before, after) || !hasData(before)) return;
    const isRootObject = path.length === 0 && isPlain(before[0]);
    if (!isRootObject) {
      const field = this.#fieldAt(conversion.stored, path);
      if (field === undefined) return;
      field.sessions++;
      field.isUsed ||= await this.#affectsResult(conversion, path);
      if (!field.isUsed) return;
    }
    const kept = fieldsOf(after);
    for (const [name, values] of fieldsOf(before)) {
      await this.#compare(conversion, [...path, name], values, kept.get(name) ?? []);
    }
  }

  #fieldAt({ key, stateVersion }: KeyedState, path: FieldPath): ChangedField | undefined {
    const id = JSON.stringify([stateVersion, path]);
    // Half of the room is kept for the top level, so that one large record cannot hide it.
    const limit = path.length > 1 ? maxFields / 2 : maxFields;
    if (this.#fields.size >= limit) return this.#fields.get(id);
    return this.#fields.getOrInsert(id, { key, stateVersion, path, isUsed: false, sessions: 0 });
  }

  async #affectsResult({ stored, seen }: Conversion, path: FieldPath): Promise<boolean> {
    const convert = async (state: Uint8Array): Promise<unknown> =>
      await this.#declaredPart(await upToDateState(this.#type, { ...stored, state }));
    let refusals = 0;
    for (const distance of distances) {
      try {
        const other = await convert(encode(varied(decodeState(stored.state), path, distance)));
        if (isDeepStrictEqual(seen, other)) continue;
        if (differsWhereStable(seen, await convert(stored.state), other)) return true;
      } catch {
        refusals++;
      }
    }
    // Code that takes no other value reads the field, as for an enum.
    return refusals === distances.length;
  }

  /** An unknown field stays in the stored state, but is of no use to the new code. */
  async #declaredPart(state: Uint8Array): Promise<unknown> {
    const parsed = await parseValue(this.#type.definition.session.state, decodeState(state));
    return parsed.issues === undefined ? parsed.value : decodeState(state);
  }
}

/** Ignores the parts in which two runs on the same state differ, such as a random id or the time. */
function differsWhereStable(first: unknown, repeated: unknown, other: unknown): boolean {
  if (isDeepStrictEqual(first, repeated)) return !isDeepStrictEqual(first, other);
  const firsts = childrenOf(first) ?? [];
  const repeats = childrenOf(repeated) ?? [];
  const others = childrenOf(other) ?? [];
  return firsts.length !== others.length ||
    firsts.some(([, it], at) => differsWhereStable(it, repeats[at]?.[1], others[at][1]));
}
