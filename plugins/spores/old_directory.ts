/**
 * Recognizes peers of release 1, whose service directory uses the same frame type as spores
 * in another format. Messages and requests pass between the two, but calls find no server, so
 * both nodes have to say why.
 */
import { encode } from "@mycnet/protocols/codec";
import { messageTypes, noFields } from "@mycnet/protocols/frame";
import { linkDown, type PeerLink } from "../../core/contracts/peers.ts";
import type { HealthReport } from "../../core/contracts/telemetry.ts";
import type { Host } from "../../core/kernel/host.ts";
import { RateLimitedLogger } from "../../core/kit/rate_limited_logger.ts";

/** Such a peer's first message on a link is a MessagePack map of four keys that starts with this one. */
const digestPrefix = encode({ digest: 0, after: 0, upTo: 0, ask: 0 }).slice(0, "digest".length + 2);

/**
 * The old node logs the name of each directory record that it refuses, which is the only way to
 * put a line into its log while the link stays up.
 */
const noticeName = "upgrade-this-node.calls-to-and-from-newer-nodes-fail";
const empty = new Uint8Array(0);
const notice = encode({ records: [[noticeName, 0, 0, 0, empty, empty, []]] });

/** Maximum peers named in the health report. */
const maxNamed = 5;

/** The linked peers that use the old directory. */
export class OldDirectoryPeers implements Disposable {
  readonly #links = new Set<PeerLink>();
  readonly #log: RateLimitedLogger;
  readonly #listening: Disposable;

  constructor(host: Host) {
    this.#log = new RateLimitedLogger(host);
    this.#listening = host.on(linkDown, ({ link }) => void this.#links.delete(link));
  }

  /**
   * Inspects a message of the spores' frame type. Returns true if it is from an old peer and must
   * be ignored.
   */
  takes(link: PeerLink, body: Uint8Array): boolean {
    if (this.#links.has(link)) return true;
    if (!digestPrefix.every((byte, at) => body[at] === byte)) return false;
    this.#links.add(link);
    const node = link.peer.id;
    this.#log.say(
      "warn",
      "A peer runs an incompatible release: service calls to and from it fail.",
      {
        node,
        remedy: "Upgrade that node. Messages and requests still work.",
      },
      node,
    );
    try {
      link.send(messageTypes["service.directory"], noFields, notice);
    } catch {
      // The link is closing.
    }
    return true;
  }

  health(): HealthReport {
    const nodes = [...new Set(Array.from(this.#links, ({ peer }) => peer.id))].sort();
    if (nodes.length === 0) return { status: "healthy" };
    const more = nodes.length > maxNamed ? ` and ${nodes.length - maxNamed} more` : "";
    return {
      status: "degraded",
      reason:
        `service calls to and from ${nodes.slice(0, maxNamed).join(", ")}${more} fail: upgrade ` +
        "those nodes, whose release has an incompatible service directory",
    };
  }

  [Symbol.dispose](): void {
    this.#listening[Symbol.dispose]();
  }
}
