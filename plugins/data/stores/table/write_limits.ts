/** Checks a store's write in its caller's terms. An engine would name the items of a transaction. */
import { coordinationLimits, type TableWrite } from "@mycnet/protocols/coordination";
import { sporeLimits } from "@mycnet/protocols/spore";
import { MycnetError } from "../../../../core/mod.ts";

const remedy = "Split the value over several keys, or keep large values elsewhere.";

/** @throws `too_large` for a value that a store of its tier cannot hold. */
export function checkValueSize(
  store: string,
  key: string,
  value: Uint8Array | undefined,
  isLatent: boolean,
): void {
  const limit = isLatent ? sporeLimits.bodyBytes : coordinationLimits.valueBytes;
  if (value === undefined || value.length <= limit) return;
  const message = `"${key}" of "${store}" has ${value.length} bytes; the limit is ${limit}`;
  throw new MycnetError("too_large", message, { remedy });
}

/** @throws `invalid_argument` for a key that the primary tier cannot hold. */
export function checkPrimaryKey(store: string, key: string): void {
  const { nameLength } = coordinationLimits;
  const refuse = (problem: string): never => {
    throw new MycnetError("invalid_argument", `key: a key of "${store}" ${problem}`);
  };
  if (key === "") refuse("must not be empty");
  if (key.length > nameLength) refuse(`has ${key.length} characters; the limit is ${nameLength}`);
  if (!key.isWellFormed()) refuse("contains an unpaired surrogate");
}

/**
 * @param hasLock true if the comparison of a lock takes the place of one key.
 * @throws `invalid_argument` for more keys than one write of the primary tier can have.
 */
export function checkKeyCount(field: "values" | "expect", count: number, hasLock = false): void {
  const limit = coordinationLimits.items - (hasLock ? 1 : 0);
  if (count <= limit) return;
  const condition = hasLock ? " with `under`" : "";
  const message = `${field}: ${count} keys in one write; the limit is ${limit}${condition}`;
  throw new MycnetError("invalid_argument", message, { remedy: "Write them in several steps." });
}

/** @throws `too_large` for more bytes than one write of the primary tier can have. */
export function checkTotalSize(writes: readonly TableWrite[]): void {
  const bytes = writes.reduce((sum, it) => sum + (it.value?.length ?? 0), 0);
  const limit = coordinationLimits.transactionBytes;
  if (bytes <= limit) return;
  const message = `values: ${bytes} bytes in one write; the limit is ${limit}`;
  throw new MycnetError("too_large", message, { remedy: "Write them in several steps." });
}
