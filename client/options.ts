/** Checks the options of clients and calls. The package imports nothing and has a size limit. */
import type { CallOptions, ClientOptions, DownloadOptions } from "./types.ts";

type Rule = (value: unknown) => boolean;

const unitsMs: Record<string, number> = { ms: 1, s: 1000, m: 60_000, h: 3_600_000, d: 86_400_000 };

/** Converts a duration such as `"5s"` to ms. Returns NaN if it is malformed. */
export function durationMs(duration: number | string): number {
  const [, count, unit] = /^(\d+(?:\.\d+)?)(ms|s|m|h|d)$/.exec(duration as string) ?? [];
  return unit ? Number(count) * unitsMs[unit] : Number(duration);
}

const isBoolean: Rule = (it) => typeof it === "boolean";
const isFunction: Rule = (it) => typeof it === "function";
const isNumeric: Rule = (it) => !isNaN(it as number);
const isObject: Rule = (it) => typeof it === "object";
const isNotObject: Rule = (it) => !isObject(it);

/** One table for both, because a call's options are merged over its client's. */
const rules: Record<keyof (ClientOptions & CallOptions & DownloadOptions), Rule> = {
  timeout: (it) => isNumeric(durationMs(it as string)),
  attempts: isNumeric,
  version: isNumeric,
  signal: (it) => "aborted" in Object(it),
  idempotencyKey: isNotObject,
  affinity: isNotObject,
  metadata: isObject,
  headers: isObject,
  token: (it) => isNotObject(it) || "then" in Object(it),
  credentials: (it) => /^(include|same-origin|omit)$/.test(it as string),
  webSocket: isBoolean,
  fetch: isFunction,
  resume: isBoolean,
  onStatus: isFunction,
  onGap: isFunction,
  as: (it) => it === "blob" || it === "stream",
};

/** Describes a malformed value or an unknown name. */
export function optionsProblem(options: object): string | undefined {
  for (const [key, value] of Object.entries(options)) {
    if (value === undefined || value === null) continue;
    const known = Object.keys(rules).find((it) => resembles(key, it)) as keyof typeof rules;
    if (known !== key) return `unknown option "${key}"${known ? `, did you mean "${known}"?` : ""}`;
    if (!rules[known](value)) return `invalid option "${key}"`;
  }
}

/** True if the names differ by case, a unit suffix, or about one typo. */
function resembles(key: string, known: string): boolean {
  const [a, b] = [key, known].map((it) => it.toLowerCase().replace(/_|ms$/g, ""));
  const variants = (it: string) => [it, ...[...it].map((_, i) => it.slice(0, i) + it.slice(i + 1))];
  return variants(a).some((it) => variants(b).includes(it));
}
