/** The NAT router in front of a simulated machine. */

/** How long replies to a datagram are let in, in ms. This is Linux's default. */
const mappingMs = 30_000;

/** Admits only replies, and forgets all flows when its public address changes. */
export class NatRouter {
  /** The number of times that the public address has changed. */
  moves = 0;
  /** When a datagram last left for each machine. */
  readonly #sentAtMs = new Map<string, number>();

  sentTo(machine: string, nowMs: number): void {
    this.#sentAtMs.set(machine, nowMs);
  }

  admitsDatagram(machine: string, nowMs: number): boolean {
    return nowMs - (this.#sentAtMs.get(machine) ?? -Infinity) < mappingMs;
  }

  changeAddress(): void {
    this.moves++;
    this.#sentAtMs.clear();
  }
}

/** The routers of the machines that are behind NAT. */
export const natRouters: WeakMap<object, NatRouter> = new WeakMap();

/** Returns a check of whether a connection that starts now has since lost an end's address. */
export function watchAddresses(...machines: readonly object[]): () => boolean {
  const before = machines.map((it) => natRouters.get(it)?.moves);
  return () => machines.some((it, at) => natRouters.get(it)?.moves !== before[at]);
}
