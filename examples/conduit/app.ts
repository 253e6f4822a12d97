/** Conduit, a backend for the RealWorld API. README.md says how to run it. */
import type { Node, Serving } from "@mycnet/runtime";
import { publicGateway } from "@mycnet/runtime/plugin";
import { api } from "./api.ts";
import { tables } from "./model.ts";
import { workOnCleanups } from "./writes.ts";

/** Makes a node keep Conduit's tables and run its jobs. */
export function hostConduit(node: Node): Serving[] {
  workOnCleanups(node);
  return tables.map((table) => node.host(table));
}

export default function app(node: Node): void {
  const secret = Deno.env.get("JWT_SECRET");
  if (!secret) throw new Error("Set JWT_SECRET, to the same value on every node.");
  hostConduit(node);
  node.get(publicGateway).serve(api(node, secret).fetch);
}
