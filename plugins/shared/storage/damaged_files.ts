/** Keeps damaged files of a store for the operator. */
import { sameBytes } from "@mycnet/protocols/bytes";
import type { Store } from "../../../core/mod.ts";

/** Starts the name of a damaged file that was replaced. */
export const damagedPrefix = "damaged-";

/**
 * Renames the matching files to `damaged-<name>`, in the order of their names. Those from earlier
 * damage are removed, so that a failing disk does not fill up.
 * @returns the locations of the kept files.
 */
export async function keepDamaged(store: Store, pattern: RegExp): Promise<string[]> {
  const all = await store.list();
  const names = all.filter((it) => pattern.test(it));
  const earlier = all.filter((it) =>
    it.startsWith(damagedPrefix) && pattern.test(it.slice(damagedPrefix.length))
  );
  // An attempt that was interrupted may have removed files that only its copies still have.
  const isResumed = names.length === 0 || await hasCopy(store, names[0]);
  for (const name of isResumed ? [] : earlier) await store.remove(name);
  for (const name of names) await store.write(damagedPrefix + name, (await store.read(name))!);
  for (const name of names) await store.remove(name);
  return names.map((it) => store.locate(damagedPrefix + it));
}

async function hasCopy(store: Store, name: string): Promise<boolean> {
  const copy = await store.read(damagedPrefix + name);
  return copy !== undefined && sameBytes(copy, (await store.read(name))!);
}
