/** Sizes as Kubernetes writes them. The launcher loads this file, so it imports nothing. */

/** The bytes of a mebibyte. */
export const mebibyte: number = 1024 * 1024;

/** The lowest memory limit of a node. Below it, an idle one would be close to its limit. */
export const minMemoryLimitBytes: number = 192 * mebibyte;

const sizePattern = /^(\d{1,9}(?:\.\d{1,3})?)([KMGT]i|[kMGT])$/;

/** Returns the bytes of a size such as `"512Mi"` or `"1.5G"`, or undefined for any other text. */
export function parseByteSize(text: string): number | undefined {
  const [, amount, unit] = sizePattern.exec(text) ?? [];
  if (unit === undefined) return undefined;
  const base = unit.endsWith("i") ? 1024 : 1000;
  const exponent = 1 + "KMGT".indexOf(unit[0].toUpperCase());
  return Math.round(Number(amount) * base ** exponent);
}
