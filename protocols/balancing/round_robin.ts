/**
 * Plain and weighted round robin.
 *
 * The position is stored as the last server's id, not as an index, so servers that join or leave do
 * not shift the others. A server with a share of 0.4 is selected in two of five rounds: those in
 * which the integer part of `round x share` grows. Its calls are thus spread evenly over time, as
 * in nginx's smooth weighted round robin. nginx visits every server for each selection; this visits
 * only the skipped ones, like gRPC's static stride scheduler.
 */

/** A server in a {@linkcode RoundRobin}. */
export interface TurnTaker {
  /** Unique id. Pass servers sorted by id. */
  readonly id: string;
}

/** The golden ratio's fractional part. It staggers servers with equal shares across rounds. */
const goldenFraction = 0.618033988749895;

/** Weighted round robin that keeps its position when servers join or leave. */
export class RoundRobin<T extends TurnTaker> {
  readonly #share: (server: T) => number;
  #last = "";
  #index = -1;
  #round = 0;

  /**
   * Creates a round robin.
   * @param share a server's weight, above 0; 1 is one turn in every round. Default 1.
   */
  constructor(share: (server: T) => number = () => 1) {
    this.#share = share;
  }

  /**
   * Returns the index of the next server, without allocating.
   * @param servers at least one.
   */
  next(servers: readonly T[]): number {
    let index = servers[this.#index]?.id === this.#last
      ? this.#index
      : countUpTo(servers, this.#last) - 1;
    // The heaviest server has a turn in every round, even if all shares are small.
    const heaviest = this.#heaviest(servers);
    for (let passed = 0; passed < servers.length; passed++) {
      index++;
      if (index >= servers.length) {
        index = 0;
        this.#round++;
      }
      if (this.#takes(this.#share(servers[index]) / heaviest, index)) break;
    }
    this.#index = index;
    this.#last = servers[index].id;
    return index;
  }

  /** Returns the largest share, at most 1. */
  #heaviest(servers: readonly T[]): number {
    let heaviest = 0;
    for (let at = 0; at < servers.length && heaviest < 1; at++) {
      heaviest = Math.max(heaviest, this.#share(servers[at]));
    }
    return Math.min(1, heaviest);
  }

  #takes(share: number, index: number): boolean {
    if (share >= 1) return true;
    const before = this.#round * share + (index * goldenFraction) % 1;
    return Math.floor(before + share) > Math.floor(before);
  }
}

/** Returns the number of servers whose id is at most `id`, by binary search. */
function countUpTo(servers: readonly TurnTaker[], id: string): number {
  let low = 0;
  let high = servers.length;
  while (low < high) {
    const middle = (low + high) >> 1;
    if (servers[middle].id <= id) low = middle + 1;
    else high = middle;
  }
  return low;
}
