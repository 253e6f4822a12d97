/** Discovery: sources of addresses at which other nodes may be found. */
import { type Capability, capability } from "../kernel/plugin.ts";

/** A node reported by a discovery source. It may not be running. */
export interface DiscoveredNode {
  /** The node id, if the source knows it. */
  readonly id?: string;
  /** The node's addresses, each `host:port` or `scheme://host:port`. */
  readonly addresses: readonly string[];
  /** Labels from the source, e.g. the datacenter. */
  readonly metadata?: Readonly<Record<string, string>>;
}

/** A node's entry in a discovery source. Disposing of it removes the entry. */
export interface DiscoveryRegistration extends AsyncDisposable {
  /** Aborts, with the reason, if the entry is lost. The node then disposes of it and registers again. */
  readonly lost?: AbortSignal;
}

/**
 * A source of node addresses. Several may run at once. A method that fails just throws: the node
 * reports that in its health and log, and retries with backoff.
 */
export interface Discovery {
  /** The instance id of the plugin. */
  readonly id: string;
  /** Returns the current list of nodes. */
  discover(signal: AbortSignal): Promise<readonly DiscoveredNode[]>;
  /** Yields the whole list, now and at every change, until the signal aborts. */
  watch(signal: AbortSignal): AsyncIterable<readonly DiscoveredNode[]>;
  /**
   * Registers this node with the source until disposed. A no-op for read-only sources.
   * @param signal aborts if the node gives up before the promise has settled.
   */
  register(self: DiscoveredNode, signal?: AbortSignal): Promise<DiscoveryRegistration>;
}

/** The capability token of {@linkcode Discovery}. A node may have several providers. */
export const discovery: Capability<Discovery> = capability("discovery");
