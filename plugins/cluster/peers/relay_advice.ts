/** Names the remedy when a node may be reachable only through a relay. */
import { hasTrait, MycnetError } from "../../../core/mod.ts";
import { refusalOf } from "./dialler.ts";

/** What this node knows about the paths to another. */
interface Paths {
  /** True if the other node is known to accept no connections. */
  readonly dialsOut: boolean;
  /** True if this node runs the relay plugin. */
  readonly hasPlugin: boolean;
  /** True if a linked relay has a link to the other node. */
  readonly hasRelay: boolean;
}

/** Says on which nodes to enable the relay plugin. */
export function relayAdvice(id: string, { dialsOut, hasPlugin, hasRelay }: Paths): string {
  const cause = dialsOut
    ? `"${id}" can only dial out, so`
    : `if "${id}" is behind NAT or has no port,`;
  if (hasRelay) return `${cause} check that plugins.relay is enabled on "${id}"`;
  const others = `on "${id}" and on a node between the two`;
  if (hasPlugin) return `${cause} enable plugins.relay ${others}`;
  return `${cause} enable plugins.relay on this node, ${others}`;
}

/** Adds advice to the error of a dial that got no answer. A refusal has its own remedy. */
export function withAdvice(error: unknown, advice: string | undefined): unknown {
  if (advice === undefined || !(error instanceof MycnetError)) return error;
  if (refusalOf(error) !== undefined || !hasTrait(error, "silent")) return error;
  const { code, message, remedy, details } = error;
  return new MycnetError(code, `${message}; ${advice}`, { remedy, details, cause: error });
}
