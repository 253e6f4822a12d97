/** Refuses an invitation that would grant more than its operator has stated. */
import type { NodeType } from "@mycnet/protocols/identity";
import type { Actor } from "@mycnet/protocols/policy";
import { MycnetError, type Policy } from "../../../../core/mod.ts";

/**
 * Returns the type of a token that names neither a type nor a node.
 * @throws `invalid_argument` if the token may be meant for devices.
 */
export function defaultType(policy: Policy, uses: number): NodeType {
  if (uses === 1 && !confinesNodes(policy)) return "sclerotia";
  const cause = uses > 1 ? `a token for ${uses} machines` : "a cluster that confines nodes";
  throw new MycnetError("invalid_argument", `type: is required for ${cause}`, {
    remedy: "Pass --type rhizomorph for workers, --type hyphae for clients, or --type sclerotia " +
      "for full nodes, which get a CA key.",
  });
}

/**
 * Checks a node that the operator has not declared trusted.
 * @throws `invalid_argument` if it may be a device, and no rule confines it.
 */
export function requireConfined(policy: Policy, node: Actor): void {
  const isServer = node.type === "sclerotia" ||
    (node.type === "rhizomorph" && !confinesNodes(policy));
  if (isServer || policy.isConfined(node)) return;
  const kind = node.type === "hyphae" ? "client" : "worker";
  const tags = Object.entries(node.tags ?? {}).map(([name, value]) => `${name}=${value}`);
  const tagged = tags.length === 0 ? "without tags" : `with the tags ${tags.join(", ")}`;
  const message = `trusted: no rule with "only" confines this ${kind} ${tagged}, so it could ` +
    "call every service, and read and change every record";
  throw new MycnetError("invalid_argument", message, {
    remedy: "For a device, pass the --tag of a rule with `only` in plugins.policy.allow. For a " +
      "machine that you trust with all data, pass --trusted.",
  });
}

function confinesNodes(policy: Policy): boolean {
  return policy.digest !== undefined;
}
