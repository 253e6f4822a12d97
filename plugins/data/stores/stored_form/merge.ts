/**
 * The three-way merge behind `update`: the stored form, the parsed value that the update function
 * received, and the value that it returned.
 *
 * A part that the function left unchanged keeps its stored form, so no transform applies twice. A
 * stored field that the parsed value lacks is kept too, unless the schema migrates it to a field
 * that the function has changed.
 */
import { decode } from "@mycnet/protocols/codec";
import { MycnetError, parseValue, type Schema } from "../../../../core/mod.ts";
import { pairItems } from "./pairing.ts";
import { entriesOf, kindOf, type Path, valueAt } from "../../../shared/records/containers.ts";
import { type Snapshot, snapshotOf } from "./snapshot.ts";

/** How many arrays, and how many field names, one merge tests with an extra parse each. */
const maxProbes = 32;

/** Where a part is, in the stored form and in the new value. */
interface MergePaths {
  readonly from: Path;
  readonly to: Path;
}

/** A part that the update function has changed. */
interface Change {
  readonly path: Path;
  /** Its digest before. */
  readonly former: string;
  /** True if the parsed value had it, and the stored form did not. */
  readonly isDerived: boolean;
}

type Fields = Record<string, unknown>;

/** Remembers a parsed record before an update function sees it, and merges that function's result. */
export class UpdateMerge {
  readonly #schema: Schema<unknown, unknown>;
  readonly #stored: Uint8Array;
  readonly #identities = new Map<unknown, number>();
  readonly #before: Snapshot;
  readonly #changes: Change[] = [];
  /** The merged objects that kept a field which the parsed value lacks, by the field's name. */
  readonly #extras = new Map<string, Fields[]>();
  #probes = 0;

  constructor(schema: Schema<unknown, unknown>, stored: Uint8Array, parsed: unknown) {
    this.#schema = schema;
    this.#stored = stored;
    this.#before = snapshotOf(parsed, this.#identities);
  }

  /** The input to store for what the update function returned. Call it once. */
  async merge(next: unknown): Promise<unknown> {
    const stored = decode(this.#stored);
    const after = snapshotOf(next, this.#identities);
    const merged = await this.#merge(stored, this.#before, after, { from: [], to: [] });
    if (await this.#dropMigratedFields(merged) === 0) return merged;
    // The schema migrates the whole record. The new value is safe to store if it parses to itself.
    const extras = kindOf(next) === "object" && kindOf(merged) === "object"
      ? [{ ...merged as Fields, ...next as Fields }]
      : [];
    for (const input of [...extras, next]) {
      const result = await parseValue(this.#schema, input);
      if (
        result.issues === undefined && snapshotOf(result.value).digest === snapshotOf(next).digest
      ) {
        return input;
      }
    }
    // The other changes have no effect because they normalize to the former value.
    const lost = (await this.#undoneChanges(merged))?.find((it) => it.isDerived);
    if (lost === undefined) return merged;
    const message = `an update cannot change the field "${lost.path.map(String).join(".")}", ` +
      "which the store's schema derives from another one";
    const remedy = "Write the schema's input with set and expect.";
    throw new MycnetError("invalid_argument", message, { remedy });
  }

  async #merge(
    stored: unknown,
    before: Snapshot,
    next: Snapshot,
    at: MergePaths,
  ): Promise<unknown> {
    if (before.digest === next.digest) return stored;
    const { kind } = next;
    if (kind !== undefined && kind === before.kind && kind === kindOf(stored)) {
      const merged = kind === "array" || kind === "set"
        ? await this.#mergeItems([...stored as Iterable<unknown>], before, next, at)
        : await this.#mergeFields(new Map(entriesOf(stored)), before, next, at);
      if (merged !== undefined) return merged;
    }
    this.#changed(at.to, before);
    return next.value;
  }

  async #mergeFields(
    stored: ReadonlyMap<unknown, unknown>,
    before: Snapshot,
    next: Snapshot,
    { from, to }: MergePaths,
  ): Promise<object | undefined> {
    // Keys that are objects are equal only by identity, which a decoded copy does not have.
    if (before.children.keys().some((key) => typeof key === "object")) return undefined;
    // The schema converts a map's keys, so its stored entries cannot be told from unknown ones.
    if (next.kind === "map" && before.children.keys().some((it) => !stored.has(it))) {
      return undefined;
    }
    const keysByValue = new Map(before.children.entries().map(([key, it]) => [it.value, key]));
    const merged = new Map<unknown, unknown>();
    for (const [key, now] of next.children) {
      // A container that was moved to another key takes its stored form along.
      const isMoved = now.kind !== undefined && keysByValue.has(now.value) &&
        before.children.get(key)?.value !== now.value;
      const source = isMoved ? keysByValue.get(now.value) : key;
      const [was, kept] = [before.children.get(source), stored.get(source)];
      if (
        was !== undefined && stored.has(source) && (kept !== undefined || was.value === undefined)
      ) {
        merged.set(
          key,
          await this.#merge(kept, was, now, { from: [...from, source], to: [...to, key] }),
        );
      } else if (isMoved || was?.digest !== now.digest) {
        merged.set(key, now.value);
        this.#changed([...to, key], before.children.get(key), was !== undefined && !isMoved);
      }
    }
    for (const [key, was] of before.children) {
      if (!next.children.has(key)) this.#changed([...to, key], was);
    }
    const extras = [...stored.keys()].filter((key) =>
      !before.children.has(key) && !merged.has(key)
    );
    for (const key of extras) merged.set(key, stored.get(key));
    if (next.kind === "map") return merged;
    const fields: Fields = Object.fromEntries(merged);
    for (const key of extras as string[]) {
      if (this.#extras.get(key)?.push(fields) === undefined) this.#extras.set(key, [fields]);
    }
    return fields;
  }

  async #mergeItems(
    stored: unknown[],
    before: Snapshot,
    next: Snapshot,
    { from, to }: MergePaths,
  ): Promise<object | undefined> {
    const [were, are] = [[...before.children.values()], [...next.children.values()]];
    if (stored.length !== were.length) return undefined;
    if (next.kind === "array" && !await this.#keepsOrder(stored, from)) return undefined;
    const merged: unknown[] = [];
    for (const [i, source] of pairItems(were, are).entries()) {
      const at = { from: [...from, source], to: [...to, i] };
      if (source === undefined) merged.push(are[i].value);
      else merged.push(await this.#merge(stored[source], were[source], are[i], at));
    }
    return next.kind === "set" ? new Set(merged) : merged;
  }

  #changed(path: Path, was: Snapshot | undefined, isDerived = false): void {
    this.#changes.push({ path, former: (was ?? snapshotOf(undefined)).digest, isDerived });
  }

  /**
   * Removes the kept fields that undo a change, as an old name does that the schema prefers.
   * @returns how many changes still have no effect.
   */
  async #dropMigratedFields(merged: unknown): Promise<number> {
    let undone = (await this.#undoneChanges(merged))?.length ?? Infinity;
    for (const [key, objects] of this.#extras.entries().take(maxProbes)) {
      if (undone === 0) break;
      const values = objects.map((it) => it[key]);
      for (const it of objects) delete it[key];
      const left = (await this.#undoneChanges(merged))?.length ?? Infinity;
      if (left < undone) undone = left;
      else objects.forEach((it, i) => Object.defineProperty(it, key, field(values[i])));
    }
    return undone;
  }

  /** Returns the changed parts that `input` parses to their former value, if it parses. */
  async #undoneChanges(input: unknown): Promise<Change[] | undefined> {
    const result = await parseValue(this.#schema, input);
    if (result.issues !== undefined) return undefined;
    return this.#changes.filter(({ path, former }) =>
      snapshotOf(valueAt(result.value, path), this.#identities).digest === former
    );
  }

  /**
   * Whether the schema parses an array's items in place, without sorting them. If so, it gives a
   * reversed output for a reversed input.
   */
  async #keepsOrder(stored: unknown[], path: Path): Promise<boolean> {
    if (stored.length < 2 || this.#probes++ >= maxProbes) return true;
    const reversed = decode(this.#stored);
    (valueAt(reversed, path) as unknown[]).reverse();
    const forward = await this.#digests(decode(this.#stored), path);
    const backward = await this.#digests(reversed, path);
    // A tuple's items are not interchangeable, so it fails or parses to other values.
    if (forward === undefined || backward === undefined) return true;
    if (forward.toSorted().join() !== backward.toSorted().join()) return true;
    return forward.join() === backward.reverse().join();
  }

  async #digests(input: unknown, path: Path): Promise<string[] | undefined> {
    const result = await parseValue(this.#schema, input);
    const items = result.issues === undefined ? valueAt(result.value, path) : undefined;
    return Array.isArray(items) ? items.map((it) => snapshotOf(it).digest) : undefined;
  }
}

/** An ordinary field. Assigning it would not do for one that is named `__proto__`. */
function field(value: unknown): PropertyDescriptor {
  return { value, enumerable: true, writable: true, configurable: true };
}
