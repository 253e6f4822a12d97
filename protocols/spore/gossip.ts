/**
 * Gossip of latent spores over links. protocols/link/README.md describes the messages.
 *
 * An origin pushes an update to all its links. A node that merges it pushes it to three links and
 * announces it to the rest, which request it if they lack it (Leitão et al., "Epidemic Broadcast
 * Trees", 2007).
 *
 * Anti-entropy repairs what the broadcast misses (Meyer, "Range-Based Set Reconciliation", 2023).
 * In each round one link gets the table's checksum. If it differs, both ends describe the differing
 * ranges, by sixteen checksums or, if that fits a packet, spore by spore. Each then receives the
 * spores that outrank its own, in pages.
 *
 * Queues hold only keys, without duplicates, so a slow link gets the latest state. The work that a
 * peer can cause per round is limited (round_budget.ts).
 */
import { decode, encode } from "../codec/mod.ts";
import { RoundBudget, tally } from "./round_budget.ts";
import { outranks, type Spore, sporeBytes, sporeLimits, type SporeRank } from "./record.ts";
import { firstLeafRange, type HeldSpore, type SporeTable, type SporeTime } from "./table.ts";
import type { SporeRefusal } from "./validation.ts";

/** The local result of an anti-entropy session. */
export interface SporeOutcome {
  /** The keys of the merged spores; for a link, the first 1000. */
  readonly merged: string[];
  /** The rejected spores with reasons; for a link, the first 1000. */
  readonly refused: SporeRefusal[];
  /** The number of spores sent to the peer. */
  sent: number;
}

/** The part of a link that gossip uses. */
export interface SporeLink {
  /** The peer. */
  readonly peer: { readonly id: string };
}

/** The dependencies of {@linkcode SporeGossip}. */
export interface SporeGossipSetup<L> {
  /** The table to replicate. */
  readonly table: SporeTable;
  /** The number of links to which other nodes' updates are eagerly pushed. */
  fanout(): number;
  /** The usable links, one per peer. */
  links(): readonly L[];
  /** True for a node that is known to be running. */
  isThere(node: string): boolean;
  /** Returns a number in [0, 1). */
  random(): number;
  /** Signals that `poll` has a message for a link. */
  wake(link: L): void;
  /** Like `wake`, for an announcement, which may wait to share a message. Default: `wake`. */
  wakeSoon?(link: L): void;
  /** Like `wake`, for the periodic comparison, which may wait for other traffic. Default: `wake`. */
  wakeForBeat?(link: L): void;
  /** True for a peer that is linked to most nodes. It gets other nodes' spores only if it asks. */
  isHub?(link: L): boolean;
  /** True for a spore that must not be sent yet. Call `spread` once it may be. */
  withholds?(held: HeldSpore, link?: L): boolean;
  /** Sends the reply to a mark after everything queued on the link, even if the queue is full. */
  answer(link: L, bytes: Uint8Array): void;
  /** A spore from a link was rejected. */
  refused(link: L, refusal: SporeRefusal): void;
  /** An anti-entropy session ended. */
  exchanged(link: L, outcome: SporeOutcome): void;
  /** The peer has processed everything spread before this mark. */
  heard(link: L, mark: number): void;
}

/** The maximum size of a range's spore-by-spore description, in bytes. */
const packetBytes = 1200;
/** The maximum bytes of spores per message, unless a single spore is larger. */
const pageBytes = 128 * 1024;
/** The maximum items per message. */
const pageItems = 400;
/** No node sends a larger message. */
const maxMessageBytes = 512 * 1024;
/**
 * The maximum length of a link's queue, beyond the table's size. Anti-entropy repairs what is
 * dropped.
 */
const maxQueued = 20_000;
/** The maximum updates of one key that are forwarded per round. */
const maxForwardsPerRound = 100;
/**
 * A peer's work budget per round, in scans of the table. Sending a spore costs `sendCost` lookups.
 */
const scansPerRound = 64;
const sendCost = 16;
/** The maximum round trips of a session: twice what the deepest range needs. */
const maxRoundTrips = 20;
/** Hubs announce at different times, so a later one is asked only if the earlier ones are slow. */
const maxHubsAsked = 7;
const maxOutcome = 1000;
const rootRange = 1;

type Stamp = readonly [key: string, clock: number, sequence: number, trust: number, hash: string];
type Fields = Record<string, unknown>;

interface Session {
  readonly outcome: SporeOutcome;
  turns: number;
  /** True if ranges were exchanged in this round trip, so that another is needed. */
  isBusy: boolean;
}

/**
 * A link's queues, in order of priority. `owned` holds the spores of nodes about themselves.
 * Service discovery depends on them, so they do not wait behind megabytes of values.
 */
const messageKinds = [
  "describe",
  "differ",
  "want",
  "unheard",
  "ages",
  "owned",
  "spores",
  "have",
] as const;
type MessageKind = typeof messageKinds[number];

interface LinkState {
  readonly queues: { [S in MessageKind]?: Set<string | number> | undefined };
  /** Counters sent after all queues are empty. A newer value replaces an unsent one. */
  tail: { mark?: number; turn?: number; over?: number } | undefined;
  owesSum: boolean;
  /** Keys to request in the next round, because their origins exceeded the rewrite limit. */
  putOff: Set<string> | undefined;
  faults: number;
  turn: number;
  session: Session | undefined;
}

/**
 * Replicates latent spores by epidemic broadcast, with range-based set reconciliation for
 * anti-entropy.
 */
export class SporeGossip<L extends SporeLink> {
  readonly #setup: SporeGossipSetup<L>;
  readonly #table: SporeTable;
  readonly #held: ReadonlyMap<string, HeldSpore>;
  readonly #links = new Map<L, LinkState>();
  /** How often each key was forwarded, and each hash requested, in this round. */
  readonly #forwarded = new Map<string, number>();
  readonly #wanted = new Map<string, number>();
  #budget = new RoundBudget();
  #unheard: readonly string[] = [];
  /** The last single-spore message, cached because an update goes to many links. */
  #lastUpdate: { spore: Spore; ageS: number; bytes: Uint8Array } | undefined;

  /** Creates an idle instance. */
  constructor(setup: SporeGossipSetup<L>) {
    this.#setup = setup;
    this.#table = setup.table;
    this.#held = setup.table.tier("latent");
  }

  /** Returns the number of forged or malformed items received on a link. */
  faults(link: L): number {
    return this.#links.get(link)?.faults ?? 0;
  }

  /** Handles a new link. Both ends start an anti-entropy session to catch up. */
  handleLinkUp(link: L, now: SporeTime): void {
    this.#table.heard(link.peer.id, 0, now);
    this.#queue(link, "describe", rootRange);
    this.#begin(link);
  }

  /** Handles a lost link and ends its session. */
  handleLinkDown(link: L): void {
    this.#links.delete(link);
  }

  /** Runs a gossip round: drops expired spores and reconciles with the less faulty of two links. */
  handleBeat(now: SporeTime): void {
    this.#budget = new RoundBudget();
    for (const [link, state] of this.#links) {
      state.putOff?.forEach((key) => this.ask(link, key));
      state.putOff = undefined;
    }
    this.#forwarded.clear();
    this.#wanted.clear();
    this.#unheard = this.#table.sweep(now, this.#setup.isThere);
    const links = this.#setup.links();
    if (links.length === 0) return;
    const [a, b] = [0, 1].map(() => links[Math.floor(this.#setup.random() * links.length)]);
    const link = this.faults(b) < this.faults(a) ? b : a;
    this.#state(link).owesSum = true;
    this.#askAges(link);
    if (this.#setup.wakeForBeat === undefined) this.#setup.wake(link);
    else this.#setup.wakeForBeat(link);
  }

  /** Handles a message. A malformed one counts as a fault. Never throws. */
  handleMessage(link: L, bytes: Uint8Array, now: SporeTime): void {
    try {
      if (bytes.length > maxMessageBytes) throw new RangeError("too large");
      this.#read(link, decode(bytes) as Fields, now);
    } catch {
      const reason = "the message is malformed";
      this.#refused(link, { key: "", check: "consistency", reason, isFault: true });
    }
  }

  /**
   * Starts an anti-entropy session, after which both ends hold the union. Extends a running
   * session.
   */
  exchange(link: L): void {
    this.#state(link).owesSum = true;
    this.#begin(link);
  }

  /** Pushes a local write to every link. */
  spread(key: string): void {
    for (const link of this.#setup.links()) this.#queue(link, "spores", key);
  }

  /** Asks for one spore. */
  ask(link: L, key: string): void {
    this.#queue(link, "want", key);
  }

  /**
   * Queues an increasing marker after all pending output for a link. `heard` reports its
   * acknowledgement.
   */
  mark(link: L, mark: number): void {
    this.#append(link, { mark });
  }

  /** Returns the next message for a link. Call it when the link has room. */
  poll(link: L, now: SporeTime): Uint8Array | undefined {
    const state = this.#links.get(link);
    if (state === undefined) return undefined;
    const { queues, tail } = state;
    if (state.owesSum) {
      state.owesSum = false;
      return encode({ sum: this.#table.sum });
    }
    for (const sort of messageKinds) {
      const queue = queues[sort];
      if (queue === undefined) continue;
      const bytes = sort === "owned" || sort === "spores"
        ? this.#page(link, queue as Set<string>, now)
        : encode(this.#message(sort, queue, now));
      if (queue.size === 0) queues[sort] = undefined;
      return bytes;
    }
    state.tail = undefined;
    return tail && encode(tail);
  }

  #message(sort: MessageKind, queue: Set<string | number>, now: SporeTime): Fields {
    const items = take(queue, sort === "describe" ? 1 : pageItems);
    const names = items as string[];
    switch (sort) {
      case "describe":
        return this.#description(items[0] as number);
      case "ages":
        return { ages: names.map((it) => [it, this.#ageS(it, now)]) };
      case "have":
        return { have: names.flatMap((it) => this.#held.get(it) ?? []).map(stampOf) };
      default:
        return { [sort]: items };
    }
  }

  #description(range: number): Fields {
    const held = this.#table.range(range);
    let bytes = 0;
    const fits = held.every(({ spore: { key } }) => {
      bytes += 60 + key.length * (/^[ -~]*$/.test(key) ? 1 : 3);
      return bytes <= packetBytes;
    });
    if (!fits && range < firstLeafRange) return { range, sums: this.#sums(range) };
    return { range, stamps: held.slice(0, pageItems).map(stampOf) };
  }

  #sums(range: number): number[] {
    const sumOf = (part: number) => this.#table.range(part).reduce((all, it) => all + it.sum, 0);
    return Array.from({ length: 16 }, (_, at) => sumOf(range * 16 + at));
  }

  #page(link: L, keys: Set<string>, now: SporeTime): Uint8Array {
    const { session } = this.#state(link);
    const page: { spore: Spore; ageS: number }[] = [];
    let size = 0;
    for (const key of keys) {
      const held = this.#held.get(key);
      if (held !== undefined && !this.#setup.withholds?.(held, link)) {
        const { spore } = held;
        size += sporeBytes(spore);
        if (page.length > 0 && size > pageBytes || page.length === pageItems) break;
        page.push({ spore, ageS: this.#ageS(spore.origin, now) });
      }
      keys.delete(key);
    }
    if (session !== undefined) session.outcome.sent += page.length;
    const encoded = () => encode({ spores: page.map((it) => [...it.spore.signed, it.ageS]) });
    if (page.length !== 1) return encoded();
    const [{ spore, ageS }] = page;
    if (this.#lastUpdate?.spore !== spore || this.#lastUpdate.ageS !== ageS) {
      this.#lastUpdate = { spore, ageS, bytes: encoded() };
    }
    return this.#lastUpdate.bytes;
  }

  /**
   * Returns an origin's age in seconds. Rounds up, or two nodes could keep it alive by echoing each
   * other.
   */
  #ageS(origin: string, now: SporeTime): number {
    return this.#setup.isThere(origin) ? 0 : Math.ceil(this.#table.ageMs(origin, now) / 1000);
  }

  #read(link: L, message: Fields, now: SporeTime): void {
    const state = this.#state(link);
    const { sum, range, differ, mark, heard, turn, over } = message;
    for (const it of itemsOf(message.spores)) this.#merge(link, it, now);
    for (const it of itemsOf(message.have)) this.#offered(link, ...rankIn(it));
    for (const key of itemsOf(message.want)) this.#give(link, key as string);
    for (const node of itemsOf(message.unheard) as string[]) {
      const isKnown = this.#table.ageMs(node, now) < Infinity;
      if (isKnown && this.#mayExamine(link, 1)) this.#queue(link, "ages", node);
    }
    for (const [node, ageS] of itemsOf(message.ages) as [string, unknown][]) {
      this.#table.heard(node, ageIn(ageS), now);
    }
    if (sum !== undefined) this.#askAges(link);
    if (sum !== undefined && sum !== this.#table.sum) {
      this.#describe(link, rootRange);
      this.#queue(link, "differ", rootRange);
    }
    for (const it of itemsOf(differ)) this.#describe(link, rangeIn(it));
    if (range !== undefined) this.#compare(link, rangeIn(range), message);
    if (state.session !== undefined && (range ?? differ) !== undefined) state.session.isBusy = true;
    if (typeof mark === "number") this.#setup.answer(link, encode({ heard: mark }));
    if (typeof heard === "number") this.#setup.heard(link, heard);
    if (typeof turn === "number") this.#append(link, { over: turn });
    if (over === state.turn) this.#turnOver(link, state);
  }

  #merge(link: L, item: unknown, now: SporeTime): void {
    const allowance = this.#budget;
    let checked: Spore | undefined;
    const isWanted = (spore: Spore) => {
      if (allowance.mustWait(spore)) (this.#state(link).putOff ??= new Set()).add(spore.key);
      else if (allowance.mayCheck(link.peer.id, spore)) checked = spore;
      return checked !== undefined;
    };
    const ageMs = ageIn((item as unknown[] | null)?.[3]);
    const merged = this.#table.merge(item, "latent", now, ageMs, isWanted);
    if (merged === undefined) return;
    if ("check" in merged) {
      // Other failures are detected before the signature is verified.
      const wasCostly = merged.isFault || ["cryptographic", "trust"].includes(merged.check);
      // Also skips the rest of the message.
      if (checked === undefined) throw new TypeError("no spore");
      if (wasCostly) allowance.failed(link.peer.id, checked);
      return this.#refused(link, merged);
    }
    allowance.merged(merged.spore);
    const { key, origin, hash } = merged.spore;
    this.#wanted.delete(hash);
    const keys = this.#state(link).session?.outcome.merged;
    if (keys !== undefined && keys.length < maxOutcome) keys.push(key);
    if (tally(this.#forwarded, key) > maxForwardsPerRound) return;
    const others = this.#setup.links().filter((it) => it !== link && it.peer.id !== origin);
    let whole = this.#setup.fanout();
    others.forEach((other, at) => {
      const isChosen = this.#setup.random() * (others.length - at) < whole;
      if (isChosen) whole--;
      this.#queue(other, isChosen && !this.#setup.isHub?.(other) ? "spores" : "have", key);
    });
  }

  #refused(link: L, refusal: SporeRefusal): void {
    const state = this.#state(link);
    if (refusal.isFault) state.faults++;
    const refused = state.session?.outcome.refused;
    if (refused !== undefined && refused.length < maxOutcome) refused.push(refusal);
    this.#setup.refused(link, refusal);
  }

  /**
   * Requests an announced spore from the first two announcers, since one may be slow. Hubs may be
   * the only source, so more of them are asked.
   */
  #offered(link: L, key: string, theirs: SporeRank): void {
    const ours = this.#held.get(key)?.spore;
    if (ours?.hash === theirs.hash) this.#cancelAnnouncement(link, key);
    if (ours !== undefined && !outranks(theirs, ours)) return;
    const most = this.#setup.isHub?.(link) ? maxHubsAsked : 2;
    if (this.#wanted.size >= maxQueued || tally(this.#wanted, theirs.hash) <= most) {
      this.ask(link, key);
    }
  }

  #cancelAnnouncement(link: L, key: string): void {
    const { queues } = this.#state(link);
    if (queues.have?.delete(key) && queues.have.size === 0) queues.have = undefined;
  }

  #compare(link: L, range: number, { sums, stamps }: Fields): void {
    const held = this.#search(link, range);
    if (held === undefined) return;
    if (Array.isArray(sums) && range < firstLeafRange) {
      return this.#sums(range).forEach((sum, at) => {
        if (sum !== 0 && sum !== sums[at]) this.#queue(link, "differ", range * 16 + at);
      });
    }
    const theirs = new Map(itemsOf(stamps).map(rankIn));
    for (const { spore } of held) {
      const rank = theirs.get(spore.key);
      if (rank === undefined || outranks(spore, rank)) this.#give(link, spore.key);
    }
  }

  #describe(link: L, range: number): void {
    if (this.#search(link, range) !== undefined) this.#queue(link, "describe", range);
  }

  /** Returns the spores in a range, or undefined if the peer has exhausted its budget. */
  #search(link: L, range: number): readonly HeldSpore[] | undefined {
    if (!this.#mayExamine(link, 1)) return undefined;
    const held = this.#table.range(range);
    return this.#mayExamine(link, held.length) ? held : undefined;
  }

  #give(link: L, key: string): void {
    if (this.#held.has(key) && this.#mayExamine(link, sendCost)) this.#queue(link, "spores", key);
  }

  #askAges(link: L): void {
    if (!this.#mayExamine(link, this.#unheard.length)) return;
    for (const node of this.#unheard) this.#queue(link, "unheard", node);
  }

  #mayExamine(link: L, looks: number): boolean {
    const most = scansPerRound * Math.max(1000, this.#held.size);
    return this.#budget.looked(link.peer.id, looks) <= most;
  }

  #begin(link: L): void {
    const state = this.#state(link);
    const outcome = state.session?.outcome ?? { merged: [], refused: [], sent: 0 };
    state.session = { outcome, turns: 0, isBusy: false };
    this.#append(link, { turn: ++state.turn });
  }

  #turnOver(link: L, state: LinkState): void {
    const { session } = state;
    if (session === undefined) return;
    if (session.isBusy && ++session.turns < maxRoundTrips) {
      session.isBusy = false;
      return this.#append(link, { turn: ++state.turn });
    }
    state.session = undefined;
    this.#setup.exchanged(link, session.outcome);
  }

  #queue(link: L, sort: MessageKind, item: string | number): void {
    if (sort === "spores" && this.#table.isOwned(item as string)) sort = "owned";
    const queue = this.#state(link).queues[sort] ??= new Set();
    if (queue.size < maxQueued + this.#held.size) queue.add(item);
    if (sort === "have" && this.#setup.wakeSoon !== undefined) this.#setup.wakeSoon(link);
    else this.#setup.wake(link);
  }

  #append(link: L, tail: LinkState["tail"]): void {
    const state = this.#state(link);
    state.tail = { ...state.tail, ...tail };
    this.#setup.wake(link);
  }

  #state(link: L): LinkState {
    let state = this.#links.get(link);
    if (state === undefined) {
      state = {
        queues: {},
        tail: undefined,
        owesSum: false,
        putOff: undefined,
        faults: 0,
        turn: 0,
        session: undefined,
      };
      this.#links.set(link, state);
    }
    return state;
  }
}

function take<T>(queue: Set<T>, most: number): T[] {
  const items: T[] = [];
  for (const item of queue) {
    queue.delete(item);
    if (items.push(item) === most) break;
  }
  return items;
}

function stampOf({ spore }: HeldSpore): Stamp {
  return [spore.key, spore.clock, spore.sequence, spore.trust, spore.hash];
}

function itemsOf(value: unknown = []): unknown[] {
  if (!Array.isArray(value) || value.length > pageItems) throw new TypeError("no page");
  return value;
}

function rankIn(stamp: unknown): [key: string, rank: SporeRank] {
  const [key, clock, sequence, trust, hash] = stamp as Stamp;
  const isStamp = typeof key === "string" && key.length <= sporeLimits.subjectLength + 33 &&
    typeof hash === "string" && hash.length === 32 &&
    [clock, sequence, trust].every(Number.isFinite);
  if (!isStamp) throw new TypeError("no stamp");
  return [key, { tier: "latent", clock, sequence, trust, hash }];
}

function rangeIn(value: unknown): number {
  if (typeof value === "number" && /^1[0-9a-f]{0,7}$/.test(value.toString(16))) return value;
  throw new TypeError("no range");
}

/** Converts a received age to ms; Infinity if it is invalid. */
function ageIn(ageS: unknown): number {
  return typeof ageS === "number" && ageS >= 0 ? ageS * 1000 : Infinity;
}
