/**
 * Finds the stored fields that new code no longer sees.
 * Comparing the old state with the new cannot tell a field that `migrate` has renamed and converted
 * from one that it has lost. So this uses mutation testing: it gives the field another value, and
 * migrates the state again. The field is lost if that changes the result in no session.
 */
import { isDeepStrictEqual } from "node:util";
import { encode } from "@mycnet/protocols/codec";
import { isPlain, parseValue, type SessionFinding } from "../../../../core/mod.ts";
import { decodeState } from "../../../shared/encoding/stored_state.ts";
import type { SessionType } from "../handlers/session_type.ts";
import type { KeyedState } from "../requests/states.ts";
import { childrenOf, type FieldPath, fieldsOf, hasData, varied } from "./field_paths.ts";
import { upToDateState } from "./validation.ts";

/**
 * The most fields that are tracked. The keys of a dictionary count as fields, and may be countless.
 */
const maxFields = 10_000;
/**
 * How far values are varied. The small step stays within a schema's bounds; large ones survive
 * rounding.
 */
const distances = [1, 1e11, -1e11];

/** A field that some sessions do not keep as it is. */
interface ChangedField extends Pick<KeyedState, "key" | "stateVersion"> {
  readonly path: FieldPath;
  /** True once varying the field has changed a result. */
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

  /**
   * Tests a field that the new state does not have unchanged, and then the fields inside it, unless
   * it is unused as a whole.
   * @param before the values at `path` in the stored state. Inside a list there are several.
   * @param after the same in the state that the new code sees.
   */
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

  /** Returns a field's record. Undefined for a new field once too many are tracked. */
  #fieldAt({ key, stateVersion }: KeyedState, path: FieldPath): ChangedField | undefined {
    const id = JSON.stringify([stateVersion, path]);
    // Half of the room is kept for the top level, so that one large record cannot hide it.
    const limit = path.length > 1 ? maxFields / 2 : maxFields;
    if (this.#fields.size >= limit) return this.#fields.get(id);
    return this.#fields.getOrInsert(id, { key, stateVersion, path, isUsed: false, sessions: 0 });
  }

  /** True if another value of a field changes the state that the new code sees. */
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
    // Code that refuses every other value does read the field, as the schema of an enum does.
    return refusals === distances.length;
  }

  /**
   * Returns a state without its unknown fields, which stay stored but are hidden from the new code.
   */
  async #declaredPart(state: Uint8Array): Promise<unknown> {
    const parsed = await parseValue(this.#type.definition.session.state, decodeState(state));
    return parsed.issues === undefined ? parsed.value : decodeState(state);
  }
}

/**
 * True if `other` differs from `first`. Parts in which `repeated`, a second run on the same input,
 * differs too are ignored, such as a random id or the time.
 */
function differsWhereStable(first: unknown, repeated: unknown, other: unknown): boolean {
  if (isDeepStrictEqual(first, repeated)) return !isDeepStrictEqual(first, other);
  const firsts = childrenOf(first) ?? [];
  const repeats = childrenOf(repeated) ?? [];
  const others = childrenOf(other) ?? [];
  return firsts.length !== others.length ||
    firsts.some(([, child], at) => {
      const [, repeatedChild] = repeats[at] ?? [];
      const [, otherChild] = others[at];
      return differsWhereStable(child, repeatedChild, otherChild);
    });
}
