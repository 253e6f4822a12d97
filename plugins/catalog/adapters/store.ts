/**
 * Completes a store that has only whole-file reads, atomic writes and appends.
 *
 * A reserved file is stored without its unwritten tail of zeros. A write at the end of the stored
 * bytes, which is how a journal writes, is an append and a sync. Any other write replaces the file
 * atomically. No disk space is reserved, and after a restart a file is only as long as its data.
 */
import {
  MycnetError,
  type Provided,
  type ReservedFile,
  type Store,
  type store,
  withMembers,
} from "../../../core/mod.ts";
import { appendingStores } from "../../shared/journal/tail.ts";

type BasicStore = Provided<typeof store>;

/** Adds `locate`, `reserve` and partial reads. */
export function completeStore(basic: BasicStore): Store {
  const reserved = new Set<string>();
  const reserve: Store["reserve"] = async (name, size) => {
    if (reserved.has(name)) throw new MycnetError("already_exists", `${name} is already reserved`);
    reserved.add(name);
    try {
      const stored = await basic.read(name);
      if (stored === undefined) await basic.write(name, new Uint8Array(0));
      return reservedFile(basic, name, size, stored?.length ?? 0, () => reserved.delete(name));
    } catch (error) {
      reserved.delete(name);
      throw error;
    }
  };
  // Partial reads were added together with `reserve`: an earlier store ignores the argument.
  const read: Store["read"] = async (name, part) => {
    const bytes = await basic.read(name);
    if (part === undefined || bytes === undefined) return bytes;
    return new Uint8Array(bytes.subarray(part.offset, part.offset + part.length));
  };
  const locate: Store["locate"] = (name) => `${name} in the store "${basic.id}"`;
  const complete = withMembers<Store>(basic, { locate, reserve }, basic.reserve ? {} : { read });
  if (!basic.reserve) appendingStores.add(complete);
  return complete;
}

function reservedFile(
  basic: BasicStore,
  name: string,
  minSize: number,
  storedBytes: number,
  release: () => void,
): ReservedFile {
  const size = Math.max(minSize, storedBytes);
  let failure: MycnetError | undefined;
  let writing: Promise<void> | undefined;
  let disposed: Promise<void> | undefined;
  const put = async (offset: number, bytes: Uint8Array): Promise<void> => {
    const length = Math.max(storedBytes, offset + bytes.length);
    if (offset === storedBytes) {
      await basic.append(name, new Uint8Array(bytes));
      await basic.sync(name);
    } else {
      const whole = new Uint8Array(length);
      whole.set(await basic.read(name) ?? []);
      whole.set(bytes, offset);
      await basic.write(name, whole);
    }
    storedBytes = length;
  };
  return {
    size,
    async write(offset, bytes) {
      if (disposed !== undefined) throw new MycnetError("closed", `${name} is no longer reserved`);
      if (failure !== undefined) throw failure;
      if (!Number.isSafeInteger(offset) || offset < 0 || offset + bytes.length > size) {
        const what = `${bytes.length} bytes at offset ${offset}`;
        throw new MycnetError(
          "invalid_argument",
          `${name} is ${size} bytes long: cannot write ${what}`,
        );
      }
      writing = put(offset, bytes).catch((cause) => {
        failure = new MycnetError("unavailable", `${name} could not be written`, { cause });
      });
      await writing;
      if (failure !== undefined) throw failure;
    },
    [Symbol.asyncDispose]: () => disposed ??= Promise.resolve(writing).then(release),
  };
}
