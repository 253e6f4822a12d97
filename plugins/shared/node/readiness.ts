/** When a starting node is ready: for load balancers, a rolling restart and the other nodes. */
import type { Host, NodeControl } from "../../../core/mod.ts";

/** The longest wait for the boot, in ms. A plugin's setup may itself be waiting for the cluster. */
export const maxBootMs = 3000;

/** True if both the node and its application are ready for work. */
export function isReady(control: Pick<NodeControl, "ready" | "starting">): boolean {
  return control.ready && control.starting === undefined;
}

/** True if `/readyz` sends traffic to the node: it is ready, and not unhealthy. */
export function isServing(control: Pick<NodeControl, "ready" | "starting" | "health">): boolean {
  return isReady(control) && control.health().status !== "unhealthy";
}

/**
 * Holds back a node's first announcements until its application has registered its services.
 * Otherwise every other node hears of it twice: without services, and with them.
 */
export class BootGate implements Disposable {
  #timer: Disposable | undefined;
  readonly #opened: () => void;

  /** @param opened runs when the gate opens, unless it is open from the start. */
  constructor(host: Host, booting: NodeControl["booting"], opened: () => void) {
    this.#opened = opened;
    this.#timer = booting && host.after(maxBootMs, () => this.#open());
    void booting?.then(() => this.#open());
  }

  get isOpen(): boolean {
    return this.#timer === undefined;
  }

  [Symbol.dispose](): void {
    this.#timer?.[Symbol.dispose]();
    this.#timer = undefined;
  }

  #open(): void {
    if (this.isOpen) return;
    this[Symbol.dispose]();
    this.#opened();
  }
}
