/** Decides when relays are worth measuring as paths to a peer. */
import { minRouteGainMs } from "@mycnet/protocols/paths";
import { parseAddress, parseRelayed } from "../../../../core/mod.ts";
import type { PathsContext } from "./context.ts";
import { relayKeyOf } from "./networks.ts";

const maxRelays = 2;

/**
 * Probes through a relay load a third node. Relays are therefore tried only while the link's own
 * pings show latency or loss that could be improved, and with backoff if none is better.
 */
export class RelayTrials {
  readonly #context: PathsContext;
  readonly #id: string;
  #fruitless = 0;
  #nextAtMs = -Infinity;

  constructor(context: PathsContext, id: string) {
    this.#context = context;
    this.#id = id;
  }

  /** Returns the relays to try now, as addresses by path key. */
  candidates(nowMs: number): Map<string, string[]> {
    const context = this.#context;
    const checks = context.peer(this.#id)?.checks;
    const slow = (checks?.latencies()?.averageMs ?? 0) > minRouteGainMs || (checks?.loss ?? 0) > 0;
    if (!slow || nowMs < this.#nextAtMs) return new Map();
    const detours = context.detours(this.#id).filter((it) => it.startsWith("relay://"));
    // Tunnels need direct links, so the link to a relay that is in use stays direct.
    if (detours.length === 0 || [...context.links()].some((it) => it.connection.via === this.#id)) {
      return new Map();
    }
    return new Map(
      detours.slice(0, maxRelays).map((address) => [
        relayKeyOf(parseRelayed(parseAddress(address).target).via),
        [address],
      ]),
    );
  }

  /** Records that a trial has ended without a relay in use. */
  ended(nowMs: number): void {
    const waits = 2 ** Math.min(5, ++this.#fruitless);
    this.#nextAtMs = nowMs + waits * this.#context.config.optimizeInterval;
  }

  /** Records that a relay is in use. */
  succeeded(): void {
    this.#fruitless = 0;
  }
}
