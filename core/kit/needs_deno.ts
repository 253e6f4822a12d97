/** Workers and clients also run on Node.js (packaging/README.md). Some features do not. */
import { MycnetError } from "../kernel/errors.ts";

/** False on Node.js. */
export const isDeno: boolean = "Deno" in globalThis;

/** Returns the error for a feature that was asked for on Node.js. */
export function needsDeno(feature: string, remedy?: string): MycnetError {
  return new MycnetError("needs_deno", `${feature} needs Deno, and this is Node.js`, { remedy });
}

/** @throws `needs_deno` on Node.js. */
export function requireDeno(feature: string, remedy?: string): void {
  if (!isDeno) throw needsDeno(feature, remedy);
}
