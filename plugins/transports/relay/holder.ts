/** Hands a relay's tunnels over to other relays before the node stops, drains or leaves. */
import {
  type Absence,
  type Handover,
  type Holder,
  type Holding,
  type Host,
  raceTimeout,
} from "../../../core/mod.ts";
import type { Tunnel } from "./tunnel.ts";

/** The longest wait for the ends, in ms. */
const maxHandoverMs = 30_000;

interface RelayHolderDependencies {
  readonly host: Host;
  /** True if another relay has a link to this node. */
  hasOtherRelay(id: string): boolean;
  /** Called when {@linkcode RelayHolder.isHandingOver} has changed. */
  changed(): void;
}

/** The tunnels that this node forwards. */
export class RelayHolder implements Holder {
  /** Moving the node's data may need its tunnels. */
  readonly stage = "output";
  isHandingOver = false;
  readonly #deps: RelayHolderDependencies;
  /** The target of each tunnel. */
  readonly #tunnels = new Map<Tunnel, string>();

  constructor(deps: RelayHolderDependencies) {
    this.#deps = deps;
  }

  /** Holds a tunnel until it closes. */
  add(tunnel: Tunnel, target: string): void {
    this.#tunnels.set(tunnel, target);
    void tunnel.over.then(() => this.#tunnels.delete(tunnel));
  }

  holdings(absence: Absence): readonly Holding[] {
    const targets = [...new Set(this.#tunnels.values())];
    if (absence === "permanent") return targets.map((id) => ({ name: `the relay to "${id}"` }));
    return targets.filter((id) => !this.#deps.hasOtherRelay(id))
      .map((id) => ({ name: `the only relay to "${id}"`, redundancy: "none" }));
  }

  async handOver({ operation, timeoutMs, signal }: Handover): Promise<void> {
    this.#setHandingOver(true);
    signal.addEventListener("abort", () => this.#setHandingOver(false), { once: true });
    const closed = Promise.all(this.#tunnels.keys().map((it) => it.over));
    await raceTimeout(this.#deps.host, Math.min(timeoutMs, maxHandoverMs), closed, () => []);
    if (operation === "stop" || signal.aborted) return;
    for (const it of this.#tunnels.keys()) it.fail("shutting_down", "the relay has drained");
  }

  #setHandingOver(isHandingOver: boolean): void {
    this.isHandingOver = isHandingOver;
    this.#deps.changed();
  }
}
