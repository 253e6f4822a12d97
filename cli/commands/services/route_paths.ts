/** `mycnet route --paths`: the network paths to a peer, and why each is or is not in use. */
import prettyBytes from "pretty-bytes";
import type { PathInfo } from "../../../core/mod.ts";
import type { AdminClient } from "../../admin_client.ts";
import { type Cell, exitCodes, type Output, printable } from "../../output.ts";

const styles = { active: "green", standby: "dim", recovering: "yellow", failed: "red" } as const;

function row(it: PathInfo): readonly Cell[] {
  return [
    printable(it.via === undefined ? `${it.transport}://${it.remoteAddress}` : `via ${it.via}`),
    printable(it.localAddress ?? "-"),
    [styles[it.state], it.state],
    `${it.links}`,
    it.roundTripMs === undefined ? "-" : `${it.roundTripMs.toFixed(2)} ms`,
    `${(100 * it.loss).toFixed(1)}%`,
    it.bandwidth === undefined ? "-" : `${prettyBytes(Math.round(it.bandwidth))}/s`,
    printable(it.reason),
  ];
}

/** Prints the paths from the connected node to a peer. */
export async function showPaths(client: AdminClient, out: Output, node: string): Promise<number> {
  const { paths = [], links } = await client.call("GET /api/v1/network/peers/:id", {
    params: { id: node },
  });
  if (out.json) out.value({ node, paths });
  else if (paths.length > 0) {
    const columns = ["PATH", "FROM", "STATE", "LINKS", "RTT", "LOSS", "BANDWIDTH", "REASON"];
    out.table(columns, paths.map(row));
  } else {
    for (const { transport, remoteAddress, via } of links) {
      out.line(printable(`link: ${via ? `via ${via}` : `${transport}://${remoteAddress}`}`));
    }
    out.note(
      `No paths to ${printable(node)} are being measured. Paths are measured by the node that ` +
        "dialled, while there is traffic and more than one address or relay.",
    );
  }
  return exitCodes.ok;
}
