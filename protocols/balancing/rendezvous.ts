/**
 * Rendezvous hashing, by which all nodes compute the same assignment without communicating.
 *
 * Each pair of key and server has a score, and the highest wins (Thaler and Ravishankar, "A
 * name-based mapping scheme for rendezvous", 1996). If a server leaves, only its keys move, evenly
 * to the others. A new server takes keys evenly from all. It is used to select a client's servers
 * ({@linkcode subset}) and the server of an affinity key ({@linkcode AffinityTable}).
 */

/** A 32-bit string hash, the same on every node (FNV-1a with MurmurHash3's finalizer). */
export function hashText(text: string): number {
  let hash = 0x811c9dc5;
  for (let at = 0; at < text.length; at++) {
    hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193);
  }
  return mix(hash);
}

/** The score of a pair of hashes, 0 to 2^32-1. */
export function score(one: number, other: number): number {
  return mix(one ^ mix(other + 0x9e3779b9));
}

function mix(hash: number): number {
  hash = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b);
  hash = Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35);
  return (hash ^ (hash >>> 16)) >>> 0;
}

/** A server that a client may use. */
export interface Usable {
  /** The {@linkcode score} of the client and this server. */
  readonly score: number;
  /** Topological distance. */
  readonly distance: number;
}

/**
 * Selects the subset of servers that one client connects to.
 *
 * Each client gets a different subset, so load spreads over all servers, as in gRPC's random
 * subsetting (proposal A68). Three quarters are the nearest servers, with ties broken by score. The
 * rest are chosen by score alone, as a fallback when the near ones are full or down.
 * @returns at most `size` servers, in their original order.
 */
export function subset<T extends Usable>(servers: readonly T[], size: number): readonly T[] {
  if (servers.length <= size) return servers;
  const near = Math.ceil(size * 0.75);
  const sorted = servers.toSorted((a, b) => a.distance - b.distance || b.score - a.score);
  const others = sorted.slice(near).sort((a, b) => b.score - a.score);
  const chosen = new Set([...sorted.slice(0, near), ...others.slice(0, size - near)]);
  return servers.filter((server) => chosen.has(server));
}

/** A server in an {@linkcode AffinityTable}. */
export interface AffinityServer {
  /** Unique id. Pass servers sorted by id. */
  readonly id: string;
  /** This client's requests in flight to the server. */
  readonly inFlight: number;
  /** Weight relative to the heaviest server, which has 1. Greater than 0. */
  readonly weight: number;
}

/** As many as in Redis Cluster: enough for a thousand servers, in 32 KiB. */
const slots = 2 ** 14;
const noOwner = 0xffff;
/** The number of full servers to try before falling back to the key's first owner. */
const maxTried = 16;

/**
 * Consistent hashing with bounded loads (Mirrokni, Thorup and Zadimoghaddam, 2016).
 *
 * A key maps to one of 16,384 slots, and the server with the highest score for a slot owns it.
 * Owners are computed on first use and cached until the servers change. A server with more than
 * `bound` times its share of in-flight requests is full: the key overflows to the owner of another
 * slot, always the same one, so overflow keeps its affinity too. No server is full below
 * `leastBound` requests.
 *
 * Servers own slots in proportion to their shares: a score, scaled to between 0 and 1, is raised to
 * 1 / share (Efraimidis and Spirakis, "Weighted random sampling with a reservoir", 2006).
 */
export class AffinityTable<T extends AffinityServer = AffinityServer> {
  readonly #bound: number;
  readonly #leastBound: number;
  readonly #share: (server: T) => number;
  readonly #owners = new Uint16Array(slots).fill(noOwner);
  #servers: readonly AffinityServer[] = [];
  #hashes = new Uint32Array(0);
  #shares = new Float64Array(0);
  /** Requests in flight per unit of weight, as of the last count. */
  #average = 0;
  #uncounted = 0;

  /**
   * Creates an empty table.
   * @param bound the load factor, above 1. Default 1.25.
   * @param leastBound Default 8.
   * @param share a server's share of the keys, above 0; read when a different server array is
   * passed. Default 1.
   */
  constructor(bound = 1.25, leastBound = 8, share: (server: T) => number = () => 1) {
    this.#share = share;
    this.#bound = bound;
    this.#leastBound = leastBound;
  }

  /**
   * Returns the index of a key's server. Does not allocate while the servers are unchanged.
   * @param servers 1 to 65,535.
   * @param busy the index of a server to skip, if there are others.
   */
  select(servers: readonly T[], key: string, busy = -1): number {
    if (servers !== this.#servers) this.#follow(servers);
    // Recounts once per n / 16 selections, so the amortized cost is constant.
    if (--this.#uncounted <= 0) this.#count(servers);
    let hash = hashText(key);
    const first = this.#owner(hash % slots);
    let owner = first;
    for (let tried = 1; owner === busy || this.#full(servers[owner]); tried++) {
      if (tried === maxTried) return first;
      hash = mix(hash + tried);
      owner = this.#owner(hash % slots);
    }
    return owner;
  }

  #full({ inFlight, weight }: AffinityServer): boolean {
    return inFlight >= this.#leastBound && inFlight >= this.#bound * this.#average * weight;
  }

  #owner(slot: number): number {
    const known = this.#owners[slot];
    if (known !== noOwner) return known;
    let best = 0;
    let highest = -1;
    for (let index = 0; index < this.#hashes.length; index++) {
      const even = score(this.#hashes[index], slot) / 2 ** 32;
      const share = this.#shares[index];
      const its = share === 1 ? even : even ** (1 / share);
      if (its <= highest) continue;
      highest = its;
      best = index;
    }
    return this.#owners[slot] = best;
  }

  #count(servers: readonly AffinityServer[]): void {
    let inFlight = 0;
    let weight = 0;
    for (const server of servers) {
      inFlight += server.inFlight;
      weight += server.weight;
    }
    this.#average = inFlight / weight;
    this.#uncounted = servers.length >> 4;
  }

  #follow(servers: readonly T[]): void {
    const before = this.#servers;
    this.#servers = servers;
    this.#uncounted = 0;
    const stays = (it: T, at: number) =>
      it.id === before[at].id && this.#share(it) === this.#shares[at];
    if (servers.length === before.length && servers.every(stays)) return;
    this.#shares = Float64Array.from(servers, this.#share);
    this.#hashes = Uint32Array.from(servers, ({ id }) => hashText(id));
    this.#owners.fill(noOwner);
  }
}
