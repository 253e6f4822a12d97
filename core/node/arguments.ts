/**
 * Checks of what a program hands to the verbs of its node that set something up.
 *
 * `deno run` and `mycnet node` check no types. Without these, a mistyped `allow` would serve
 * everybody, and a mistyped `timeZone` would run a job at the wrong hour, both in silence.
 */
import { MycnetError } from "../kernel/errors.ts";
import type { Capability } from "../kernel/plugin.ts";
import { unknownKey } from "../kernel/schema.ts";

/** @throws `invalid_argument`, with the verb and the problem, unless it holds. */
export function demand(holds: boolean, verb: string, problem: string): void {
  if (holds) return;
  throw new MycnetError("invalid_argument", `node.${verb}: ${problem}`, {
    remedy: "Correct the call; `deno check` finds mistakes of this kind.",
  });
}

/** @param known as an object, so that the type checker sees to it that no option is forgotten. */
export function checkOptions<T extends object>(
  verb: string,
  options: T,
  known: NoInfer<Record<keyof T, true>>,
): void {
  demand(typeof options === "object" && options !== null, verb, "options expected, as an object");
  const stray = Object.keys(options).find((key) => !Object.hasOwn(known, key));
  if (stray !== undefined) demand(false, verb, unknownKey(stray, Object.keys(known)));
}

/** A capability is named by its token, never by a text. */
export function checkToken(verb: string, token: Capability<unknown>): void {
  demand(typeof token?.id === "string", verb, "takes the token that `capability(name)` gives");
}
