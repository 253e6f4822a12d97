/**
 * Runs a transform of a whole object or list on a changed copy of its own output.
 *
 * It has to run, since it may derive one field from another. But it may also convert a field that
 * has not changed, such as a password that it has hashed before. Such a field gets its stored value
 * back. If the right value cannot be told, the change is refused.
 */
import { isDeepStrictEqual } from "node:util";
import { isPlain } from "../../../core/mod.ts";
import { type Eventual, settled, type Steps } from "./eventual.ts";

type Path = readonly string[];

/** Stands for the output of a transform that has refused its input. */
export const refused: unique symbol = Symbol("refused");

/** A transform that has run on a changed value. */
export interface Rerun {
  readonly input: unknown;
  readonly output: unknown;
  /** The value before the change. */
  readonly stored: unknown;
  /** That without the fields that a caller has sent, even with the same value. */
  readonly unchanged: unknown;
  /** Runs the transform on `input` again. */
  repeat(): Eventual<unknown>;
  /** Runs it on a stored value. */
  runOnStored(value: unknown): Eventual<unknown>;
  /** Runs it without validating the value first, where the schema allows that. */
  runUnchecked(value: unknown): Eventual<unknown>;
}

/** The value to store, or the place whose value cannot be told. */
export type Repaired = { readonly value: unknown } | { readonly unsafePath: Path };

/** Returns the output without the effects of transforming a stored value again. */
export function* repairOutput(rerun: Rerun): Steps<Repaired> {
  const { input, output, stored, unchanged } = rerun;
  if (Array.isArray(input) && Array.isArray(stored)) return yield* checkList(rerun, input, stored);
  const differing = differingPaths(unchanged, input, output, []);
  if (differing.length === 0) return { value: output };
  const again = yield* settled(rerun.runOnStored(stored));
  if (again === refused) return { value: output };
  // The other fields are derived from a changed one.
  const unstable = differing.filter((it) => !isDeepStrictEqual(at(again, it), at(stored, it)));
  const converted: Path[] = [];
  for (const path of unstable) {
    const probed = yield* settled(rerun.runUnchecked(withValue(stored, path, untouchable())));
    if (probed === refused) converted.push(path);
  }
  let value = output;
  // A stored value lacks the inputs that the transform has consumed, such as the password of a hash.
  const emptied = unstable.filter((it) => isEmpty(at(output, it)) && isEmpty(at(again, it)));
  for (const path of emptied) value = withValue(value, path, at(stored, path));
  // Fields that are only overwritten, such as the time of the last change, do no harm.
  if (converted.length === 0) return { value };
  const repeated = yield* settled(rerun.repeat());
  for (const path of unstable) {
    const isRandom = !isDeepStrictEqual(at(output, path), at(repeated, path));
    if (!isRandom && !isDeepStrictEqual(at(output, path), at(again, path))) {
      return { unsafePath: path };
    }
    const isStamp = isRandom || at(output, path) instanceof Date;
    if (converted.includes(path) || !isStamp) value = withValue(value, path, at(stored, path));
  }
  return { value };
}

/** A list's transform may sort or filter stored items, but must not convert them. */
function* checkList(rerun: Rerun, input: unknown[], stored: unknown[]): Steps<Repaired> {
  const value = rerun.output;
  const includes = (list: unknown, item: unknown): boolean =>
    Array.isArray(list) && list.some((it) => isDeepStrictEqual(it, item));
  const isLost = (item: unknown): boolean => includes(input, item) && !includes(value, item);
  if (!stored.some(isLost)) return { value };
  const once = yield* settled(rerun.runOnStored(stored));
  if (!Array.isArray(once)) return { value };
  const twice = yield* settled(rerun.runOnStored(once));
  return once.every((it) => includes(twice, it)) ? { value } : { unsafePath: [] };
}

/** Returns the places that the change has left as they were, and the transform has not. */
function differingPaths(stored: unknown, input: unknown, output: unknown, path: Path): Path[] {
  if (isPlain(stored) && isPlain(input) && isPlain(output)) {
    return Object.keys(stored).filter((name) => Object.hasOwn(output, name))
      .flatMap((name) => differingPaths(stored[name], input[name], output[name], [...path, name]));
  }
  return isDeepStrictEqual(stored, input) && !isDeepStrictEqual(stored, output) ? [path] : [];
}

/** Returns a value that throws at any use, which shows whether a transform reads it. */
function untouchable(): object {
  const { proxy, revoke } = Proxy.revocable({}, {});
  revoke();
  return proxy;
}

function isEmpty(value: unknown): boolean {
  return value === undefined || value === null || value === "";
}

function at(value: unknown, path: Path): unknown {
  return path.reduce((it, name) => Object(it)[name], value);
}

function withValue(whole: unknown, [name, ...rest]: Path, value: unknown): unknown {
  if (name === undefined) return value;
  return { ...Object(whole), [name]: withValue(Object(whole)[name], rest, value) };
}
