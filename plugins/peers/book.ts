/**
 * The address book: where nodes may be.
 *
 * Three sources feed it. Hints come from outside (static seeds, discovery) and
 * stay until their source withdraws them. What a hello announced is remembered
 * for as long as the peer is. And a handshake tells which node answers at an
 * address, which gives hints without an id their id. None of it is trusted: an
 * address is only where to knock, and the handshake says who opened.
 */
import type { PeerHint } from "../../core/contracts/peers.ts";
import { MycnetError } from "../../core/kernel/errors.ts";
import { Shares } from "../../core/kit/shares.ts";
import { parseAddress, rank } from "../../core/kit/address.ts";

/** Addresses of one hint or one hello that are looked at. */
const maxAddresses = 16;

/** Which node answered where: remembered answers, the oldest forgotten first. */
const maxAnswers = 10_000;

/** A hint that is held. */
export interface BookEntry extends PeerHint {
  /** The bounded, checked addresses. */
  readonly addresses: readonly string[];
}

/** Where nodes may be. */
export class AddressBook {
  readonly #maxHints: () => number;
  readonly #sources: Shares;
  readonly #hints = new Set<BookEntry>();
  /** Arrays, because a node has one or two hints and an empty set takes 200 bytes. */
  readonly #hintsById = new Map<string, readonly BookEntry[]>();
  /** The number of hints that name each address. */
  readonly #hintedAddresses = new Map<string, number>();
  readonly #answers = new Map<string, string>();
  readonly #answeredById = new Map<string, Set<string>>();

  /** @param maxHints hints of one source that are held at once, read at each use; of all sources twice as many. */
  constructor(maxHints: () => number) {
    this.#maxHints = maxHints;
    this.#sources = new Shares(() => 2 * maxHints());
  }

  /** The number of nodes that hints name by id. */
  get size(): number {
    return this.#hintsById.size;
  }

  /** Every hint held, in the order of arrival. */
  get hints(): Iterable<BookEntry> {
    return this.#hints;
  }

  /**
   * Holds a hint until the returned undo is disposed.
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

  /** A handshake over this address ended at this node. */
  answered(address: string, id: string): void {
    // Deleted first, so that the order of the map is the order of the latest answers.
    this.#forgetAnswer(address);
    this.#answers.set(address, id);
    // A detour is no address of the node, and must not come before those that are.
    if (parseAddress(address).scheme !== "relay") index(this.#answeredById, id, address);
    if (this.#answers.size > maxAnswers) this.#forgetAnswer(this.#answers.keys().next().value!);
  }

  /** Which node answered at an address last. */
  idAt(address: string): string | undefined {
    return this.#answers.get(address);
  }

  /** The id of the node that a hint means, as far as it is known. */
  idOf(hint: BookEntry): string | undefined {
    if (hint.id !== undefined) return hint.id;
    for (const address of hint.addresses) {
      const id = this.#answers.get(address);
      if (id !== undefined) return id;
    }
    return undefined;
  }

  /** What sources say of a node. */
  aboutOf(id: string): PeerHint["about"] {
    for (const { about } of this.#hintsById.get(id) ?? []) if (about !== undefined) return about;
    return undefined;
  }

  /** True when some hint names this id, or an address at which it answered. */
  hinted(id: string): boolean {
    if (this.#hintsById.has(id)) return true;
    for (const address of this.#answeredById.get(id) ?? []) {
      if (this.#hintedAddresses.has(address)) return true;
    }
    return false;
  }

  /**
   * Where a node may be reached: addresses at which it answered before, then
   * what hints say and what it announced itself; the more secure first.
   */
  addressesOf(id: string, announced: readonly string[]): string[] {
    const answered = this.#answeredById.get(id);
    const hinted: string[] = [];
    for (const hint of this.#hintsById.get(id) ?? []) hinted.push(...hint.addresses);
    const all = [...new Set([...answered ?? [], ...hinted, ...announced])];
    const order = (address: string) =>
      (answered?.has(address) ? 0 : 100) + rank(parseAddress(address).scheme);
    return all.sort((a, b) => order(a) - order(b)).slice(0, maxAddresses);
  }

  #forgetAnswer(address: string): void {
    const id = this.#answers.get(address);
    if (id === undefined) return;
    this.#answers.delete(address);
    unindex(this.#answeredById, id, address);
  }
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
