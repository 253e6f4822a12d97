/** Checks the positional arguments of a node's methods; option_rules.ts covers their options. */
import { type Capability, invalidOption } from "../mod.ts";

/** Checks an argument of `node.<verb>`. @throws `invalid_argument` unless `holds`. */
export function checkArgument(holds: boolean, verb: string, problem: string): void {
  if (!holds) throw invalidOption(`node.${verb}`, problem);
}

/** Checks that a capability was passed as its token, not as a string. */
export function checkToken(verb: string, token: Capability<unknown>): void {
  checkArgument(
    typeof token?.id === "string",
    verb,
    "expected a token created by `capability(name)`",
  );
}
