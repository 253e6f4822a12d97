/**
 * Validates the affinity and fencing epoch of a call or message before it is sent, for any
 * destination.
 */
import { MycnetError } from "../../../core/mod.ts";
import { checkWellFormed } from "../encoding/well_formed.ts";

const maxAffinityBytes = 64;

/**
 * @throws {MycnetError} `invalid_argument` for an affinity or an epoch that does not fit in a
 * frame.
 */
export function checkRelation(
  { affinity, fencingEpoch }: { readonly affinity?: string; readonly fencingEpoch?: number },
): void {
  if (affinity !== undefined) {
    checkWellFormed("affinity", affinity);
    const bytes = typeof affinity === "string" ? new TextEncoder().encode(affinity).length : 0;
    if (bytes < 1 || bytes > maxAffinityBytes) {
      const message = `affinity: must be a string of 1 to ${maxAffinityBytes} UTF-8 bytes`;
      throw new MycnetError("invalid_argument", message);
    }
  }
  if (fencingEpoch === undefined || (Number.isSafeInteger(fencingEpoch) && fencingEpoch >= 0)) {
    return;
  }
  const message = `fencingEpoch is ${fencingEpoch}; it must be an integer from 0 to 2^53 - 1`;
  throw new MycnetError("invalid_argument", message);
}
