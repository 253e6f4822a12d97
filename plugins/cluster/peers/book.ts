/**
 * The address book: the addresses at which nodes may be reached.
 *
 * It has three sources:
 * - Hints from static seeds and discovery, which stay until their source withdraws them.
 * - Addresses announced in a hello, which stay for as long as the peer is remembered.
 * - Handshakes, which reveal the node at an address, and so identify hints that have no id.
 *
 * No address is trusted. Only the handshake establishes which node answered.
 */
import {
  FairShareQuota,
  MycnetError,
  parseAddress,
  type PeerHint,
  rank,
} from "../../../core/mod.ts";

/** The maximum number of addresses used from one hint or hello. */
const maxAddresses = 16;

/** How many addresses are still tried at which a node once answered, but that no source names. */
const maxFormerAddresses = 2;

/**
 * The maximum number of remembered handshake results (address to node id). The oldest is evicted
 * first.
 */
const maxAnswers = 10_000;

/** A stored hint. */
export interface BookEntry extends PeerHint {
  /** The bounded, checked addresses. */
  readonly addresses: readonly string[];
}

/** Maps node ids to addresses, and addresses to the nodes that answered there. */
export class AddressBook {
  readonly #maxHints: () => number;
  readonly #sources: FairShareQuota;
  readonly #hints = new Set<BookEntry>();
  /** Arrays, because a node has one or two hints and an empty set takes 200 bytes. */
  readonly #hintsById = new Map<string, readonly BookEntry[]>();
  /** The number of hints that name each address. */
  readonly #hintedAddresses = new Map<string, number>();
  readonly #answers = new Map<string, string>();
  readonly #answeredById = new Map<string, Set<string>>();
  /** The hints whose node has not answered a dial. */
  readonly #unanswered = new WeakSet<BookEntry>();

  /**
   * @param maxHints The limit per source, read at each use. The total for all sources is twice
   * this.
   */
  constructor(maxHints: () => number) {
    this.#maxHints = maxHints;
    this.#sources = new FairShareQuota(() => 2 * maxHints());
  }

  /** The number of nodes that hints name by id. */
  get size(): number {
    return this.#hintsById.size;
  }

  /** All hints, in the order of arrival. */
  get hints(): Iterable<BookEntry> {
    return this.#hints;
  }

  /**
   * Stores a hint until the result is disposed.
   * @throws {MycnetError} `address_invalid`, or `overloaded` when the book is full.
   */
  learn(hint: PeerHint): { readonly hint: BookEntry } & Disposable {
    const addresses = [...new Set(hint.addresses.slice(0, maxAddresses))];
    for (const address of addresses) parseAddress(address);
    if (!this.#sources.take(hint.source)) {
      throw new MycnetError(
        "overloaded",
        `"${hint.source}" already has ${this.#sources.of(hint.source)} address hints; raise ` +
          `peers.maxHints (${this.#maxHints()}), or make the source return fewer`,
      );
    }
    const held: BookEntry = { ...hint, addresses };
    this.#hints.add(held);
    this.#count(held, 1);
    return { hint: held, [Symbol.dispose]: () => this.#withdraw(held) };
  }

  #withdraw(held: BookEntry): void {
    if (!this.#hints.delete(held)) return;
    this.#sources.give(held.source);
    this.#count(held, -1);
  }

  /** Adds a hint to the indexes, or removes it. */
  #count(held: BookEntry, change: 1 | -1): void {
    for (const address of held.addresses) {
      const count = (this.#hintedAddresses.get(address) ?? 0) + change;
      if (count === 0) this.#hintedAddresses.delete(address);
      else this.#hintedAddresses.set(address, count);
    }
    if (held.id === undefined) return;
    const before = this.#hintsById.get(held.id) ?? [];
    const hints = change === 1 ? before.concat(held) : before.filter((it) => it !== held);
    if (hints.length === 0) this.#hintsById.delete(held.id);
    else this.#hintsById.set(held.id, hints);
  }

  /** Records that node `id` completed a handshake at this address. */
  answered(address: string, id: string): void {
    // Deleted first, so that the order of the map is the order of the latest answers.
    this.#forgetAnswer(address);
    this.#answers.set(address, id);
    // A relay address is not the node's own, and must not rank before its direct addresses.
    if (parseAddress(address).scheme !== "relay") index(this.#answeredById, id, address);
    if (this.#answers.size > maxAnswers) this.#forgetAnswer(this.#answers.keys().next().value!);
  }

  /** Records that a node has not answered at any address. */
  unanswered(id: string): void {
    for (const hint of this.#hintsById.get(id) ?? []) this.#unanswered.add(hint);
  }

  /** True for a node that is dialled only on demand, if no such dial has failed. */
  isUntried(id: string): boolean {
    return this.#hintsById.get(id)?.every((it) => !it.keep && !this.#unanswered.has(it)) ?? false;
  }

  /** Returns the id of the node that last answered at an address. */
  idAt(address: string): string | undefined {
    return this.#answers.get(address);
  }

  /** Returns the id of the node that a hint refers to, if it is known. */
  idOf(hint: BookEntry): string | undefined {
    if (hint.id !== undefined) return hint.id;
    for (const address of hint.addresses) {
      const id = this.#answers.get(address);
      if (id !== undefined) return id;
    }
    return undefined;
  }

  /** Returns what the hints say about a node. For each field, the latest hint counts. */
  aboutOf(id: string): PeerHint["about"] {
    const hints = this.#hintsById.get(id) ?? [];
    return Object.assign({}, ...hints.map((it) => it.about));
  }

  /** True when some hint names this id, or an address at which it answered. */
  hinted(id: string): boolean {
    if (this.#hintsById.has(id)) return true;
    for (const address of this.#answeredById.get(id) ?? []) {
      if (this.#hintedAddresses.has(address)) return true;
    }
    return false;
  }

  /** Stops preferring the addresses that a node has dropped from its hello. */
  reannounced(id: string, before: readonly string[], now: readonly string[]): void {
    const dropped = new Set(before.map(targetOf)).difference(new Set(now.map(targetOf)));
    for (const address of this.#answeredById.get(id) ?? []) {
      if (dropped.has(targetOf(address))) unindex(this.#answeredById, id, address);
    }
  }

  /**
   * Returns a node's addresses in three groups:
   * 1. Current addresses at which it has answered.
   * 2. Other hinted and announced addresses.
   * 3. The last few other addresses at which it has answered.
   *
   * In the first two, more secure transports come first, and then the latest news.
   */
  addressesOf(id: string, announced: readonly string[]): string[] {
    const answered = [...this.#answeredById.get(id) ?? []].reverse();
    const hinted = (this.#hintsById.get(id) ?? []).toReversed().flatMap((it) => it.addresses);
    // Hints follow a node that moves, while its last hello may be from before the move.
    const isCurrent = (address: string): boolean =>
      this.#hintedAddresses.has(address) || hinted.length === 0 && announced.includes(address);
    const proven = answered.filter(isCurrent).sort(bySecurity);
    const named = [...hinted, ...announced].sort(bySecurity);
    const former = answered.filter((it) => !isCurrent(it)).slice(0, maxFormerAddresses);
    return [...new Set([...proven, ...named, ...former])].slice(0, maxAddresses);
  }

  #forgetAnswer(address: string): void {
    const id = this.#answers.get(address);
    if (id === undefined) return;
    this.#answers.delete(address);
    unindex(this.#answeredById, id, address);
  }
}

function targetOf(address: string): string {
  return parseAddress(address).target;
}

function bySecurity(a: string, b: string): number {
  return rank(parseAddress(a).scheme) - rank(parseAddress(b).scheme);
}

function index<T>(map: Map<string, Set<T>>, key: string, value: T): void {
  const set = map.get(key);
  if (set === undefined) map.set(key, new Set([value]));
  else set.add(value);
}

function unindex<T>(map: Map<string, Set<T>>, key: string, value: T): void {
  const set = map.get(key);
  if (set?.delete(value) && set.size === 0) map.delete(key);
}
