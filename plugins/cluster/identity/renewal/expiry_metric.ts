/** The time that each of a node's certificates has left, as a metric. */
import { type Host, type Identity, type MetricFamily, readTextSync } from "../../../../core/mod.ts";
import { validUntil } from "../../../shared/certificates/chain.ts";
import { parsePem } from "../../../shared/certificates/credentials.ts";

/** Returns the metric of a node with keys. */
export function expiryMetric(
  host: Host,
  identity: Identity,
  intermediatePath: string,
): MetricFamily {
  return {
    name: "mycnet_certificate_remaining_seconds",
    help: "Time until the node's certificate, its intermediate CA or the root CA expires.",
    type: "gauge",
    read() {
      const { certificate, authorities } = identity.credentials!;
      const expiries = {
        node: Math.min(...expiriesIn(certificate)),
        intermediate: expiryOfFile(intermediatePath),
        root: Math.max(...expiriesIn(authorities)),
      };
      return Object.entries(expiries).flatMap(([certificate, until]) => {
        const labels = { node_id: identity.self.id, certificate };
        return until === undefined ? [] : { labels, value: (until - host.wallTime()) / 1000 };
      });
    },
  };
}

function expiriesIn(pem: string): number[] {
  return parsePem(pem, "the certificates").map((it) => validUntil(it));
}

/** Only a full node has the file, and `mycnet certs` reports a damaged one. */
function expiryOfFile(path: string): number | undefined {
  try {
    return expiriesIn(readTextSync(path, { lossy: true }))[0];
  } catch {
    return undefined;
  }
}
