/** Refuses values that are too large to store. */
import { CallError } from "../../../../core/mod.ts";

/** @throws `too_large` if the amount exceeds the limit. */
export function checkLimit(what: string, amount: number, limit: number, unit: string): void {
  if (amount <= limit) return;
  throw new CallError("too_large", `${what} would have ${amount} ${unit}; the limit is ${limit}`, {
    remedy: "Split the data over several sessions, or keep large values elsewhere.",
  });
}
