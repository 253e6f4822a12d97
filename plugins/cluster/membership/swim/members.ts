/**
 * Views of members for the rest of the node: the contract's `Member`, query replies, peer hints and
 * phi values.
 */
import { PhiAccrualDetector } from "@mycnet/protocols/phi";
import {
  MemberCoalescer,
  type SerfQueryHandle,
  type SerfQueryListener,
} from "@mycnet/protocols/serf";
import { isIP } from "node:net";
import {
  type CoalesceTimes,
  errorFields,
  formatHostPort,
  type Host,
  inCleanContext,
  LazyTimer,
  type Logger,
  type Member,
  type MemberChanges,
  memberEvent,
  type MemberNode,
  MycnetError,
  parseHostPort,
  type PeerHint,
  type QueryReply,
  runCallback,
  textOf,
} from "../../../../core/mod.ts";
import type { LayerMember } from "./layer.ts";
import { readTags } from "./tags.ts";

/** The fields of a member that do not come from the layer's record. */
interface MemberExtras {
  readonly phi: number | undefined;
  readonly distanceMs: number | undefined;
}

/** Converts a layer's member to the contract's type. */
export function shownMember(host: Host, member: LayerMember, extras: MemberExtras): Member {
  const { name, address, state, incarnation, tags, sinceMs } = member;
  const now = host.now();
  const { linkAddresses = [], ...node } = readTags(name, tags) ?? {};
  return {
    id: name,
    address,
    state,
    incarnation,
    tags: { ...tags },
    node: "type" in node ? node as MemberNode : undefined,
    linkAddresses,
    since: host.wallTime() - (now - (sinceMs ?? now)),
    ...extras,
  };
}

/**
 * Iterates over the replies to a query in arrival order. The machine bounds their number. Leaving
 * the loop, or aborting the signal, ends the query.
 * @param ask Sends the query.
 */
export function repliesOf(
  ask: (listener: SerfQueryListener) => SerfQueryHandle,
  signal: AbortSignal | undefined,
): AsyncIterableIterator<QueryReply> {
  const queue: QueryReply[] = [];
  let done = false;
  let wake: (() => void) | undefined;
  const push = (reply: QueryReply) => {
    queue.push(reply);
    wake?.();
  };
  const finish = () => {
    done = true;
    signal?.removeEventListener("abort", end);
    wake?.();
  };
  const end = () => {
    handle?.close();
    finish();
  };
  let handle: SerfQueryHandle | undefined = undefined;
  if (signal?.aborted) done = true;
  else {
    handle = ask({
      ack: (from) => push({ kind: "ack", from }),
      response: (from, payload) => push({ kind: "response", from, payload }),
      done: finish,
    });
    if (!done) signal?.addEventListener("abort", end, { once: true });
  }
  return {
    async next() {
      while (true) {
        const value = queue.shift();
        if (value !== undefined) return { done: false, value };
        if (done) return { done: true, value: undefined };
        await new Promise<void>((resolve) => wake = resolve);
        wake = undefined;
      }
    },
    return() {
      queue.length = 0;
      if (!done) end();
      return Promise.resolve({ done: true, value: undefined });
    },
    [Symbol.asyncIterator]() {
      return this;
    },
  };
}

/** Iterates over the replies to a query that is yet to be sent. */
export function laterReplies(
  sent: Promise<AsyncIterableIterator<QueryReply>>,
): AsyncIterableIterator<QueryReply> {
  // Its caller need not read the replies.
  sent.catch(() => {});
  return (async function* (): AsyncIterableIterator<QueryReply> {
    yield* await sent;
  })();
}

// Batched member events: one coalescer (protocols/serf/coalesce.ts) per handler, on the host's
// clock.

/** The longest that changes may be held back, in ms. */
const maxMs = 600_000;

/**
 * Calls the handler with batches of member changes until disposed of. Its exceptions are logged.
 * @throws {MycnetError} `invalid_argument` if a time is out of range.
 */
export function followCoalesced(
  host: Host,
  handler: (changes: MemberChanges) => void,
  times: CoalesceTimes,
): Disposable {
  for (const [name, ms] of Object.entries(times)) {
    if (ms === undefined || (ms >= 0 && ms <= maxMs)) continue;
    throw new MycnetError("invalid_argument", `${name}: must be 0 to ${maxMs} ms, got ${ms}`);
  }
  const coalescer = new MemberCoalescer<Member>(times);
  const timer = new LazyTimer(host, () => {
    for (const changes of coalescer.take(host.now())) tell(changes);
    timer.by(coalescer.nextMs);
  });
  const tell = (changes: MemberChanges) => {
    runCallback(() => inCleanContext(() => handler(changes)), (error) => {
      host.log.error("Member event handler threw.", { type: changes.type, ...errorFields(error) });
    });
  };
  const hearing = host.on(memberEvent, ({ type, member }) => {
    coalescer.add(type, member.id, member, host.now());
    timer.by(coalescer.nextMs);
  });
  return {
    [Symbol.dispose]() {
      hearing[Symbol.dispose]();
      timer[Symbol.dispose]();
    },
  };
}

// Passes live members and their link addresses to the peers plugin as hints.
//
// A node is described by its gossip tags until its handshake replaces them. The hint is withdrawn
// when the member dies or leaves. A host name in a link address may not resolve here, but the
// member's gossip host is known to work.

interface MemberHint {
  readonly key: string;
  readonly hint: Disposable;
}

/**
 * Returns the link addresses, followed by a copy of each named one with the gossip host's IP
 * address.
 */
function withLiterals(linkAddresses: readonly string[], gossip: string): readonly string[] {
  const { host } = parseHostPort(gossip);
  const literal = linkAddresses.flatMap((address) => {
    const [, scheme, target] = /^(.+):\/\/(.+)$/.exec(address) ?? [];
    const { host: named, port } = parseHostPort(target ?? "");
    return isIP(named) === 0 ? [`${scheme}://${formatHostPort(host, port)}`] : [];
  });
  return [...new Set([...linkAddresses, ...literal])];
}

/** Keeps the hints in step with the members. */
export class MemberHints implements Disposable {
  readonly #self: string;
  readonly #cluster: string;
  readonly #learn: (hint: PeerHint) => Disposable;
  readonly #log: Logger;
  readonly #held = new Map<string, MemberHint>();

  /** @param dependencies Members of a cluster other than `cluster` get no hints. */
  constructor(
    dependencies: {
      readonly self: string;
      readonly cluster: string;
      readonly learn: (hint: PeerHint) => Disposable;
      readonly log: Logger;
    },
  ) {
    this.#self = dependencies.self;
    this.#cluster = dependencies.cluster;
    this.#learn = dependencies.learn;
    this.#log = dependencies.log;
  }

  /** Adds, replaces or withdraws a member's hint. */
  update({ name, address, state, tags }: LayerMember): void {
    if (name === this.#self) return;
    const facts = state === "alive" || state === "suspect" ? readTags(name, tags) : undefined;
    if (facts === undefined || facts.cluster !== this.#cluster) return this.remove(name);
    const { cluster: _, linkAddresses, ...about } = facts;
    const addresses = withLiterals(linkAddresses, address);
    const key = JSON.stringify([facts, addresses]);
    const held = this.#held.get(name);
    if (held?.key === key) return;
    this.remove(name);
    try {
      const hint = this.#learn({
        id: name,
        addresses,
        about,
        source: "swim",
        keep: false,
      });
      this.#held.set(name, { key, hint });
    } catch (error) {
      this.#log.warn("Failed to add a member as a peer.", {
        node: name,
        reason: textOf(error),
      });
    }
  }

  /** Withdraws a member's hint. */
  remove(name: string): void {
    this.#held.get(name)?.hint[Symbol.dispose]();
    this.#held.delete(name);
  }

  /** Withdraws all hints. */
  [Symbol.dispose](): void {
    for (const { hint } of this.#held.values()) hint[Symbol.dispose]();
    this.#held.clear();
  }
}

// Phi accrual failure detectors (Hayashibara 2004) for all members, fed by probe acks.
//
// Probing is randomised round-robin, so with n other members each answers about once per n periods.
// That is a detector's initial interval. Phi is only advice for load balancing and operators;
// membership does not use it.

/** Intervals remembered per member, 8 bytes each. */
const window = 32;
/** The fraction of the mean interval that is tolerated as jitter of the round-robin order. */
const jitterShare = 0.5;

/** Keeps a phi accrual failure detector for each member. */
export class PhiDetectors {
  readonly #detectors = new Map<string, PhiAccrualDetector>();

  /** Records an ack. `usualMs` is the expected interval between acks. */
  heard(name: string, nowMs: number, usualMs: number): void {
    let detector = this.#detectors.get(name);
    if (detector === undefined) {
      detector = new PhiAccrualDetector({
        window,
        firstIntervalMs: Math.max(1, usualMs),
        minDeviationMs: Math.max(50, usualMs * jitterShare),
      });
      this.#detectors.set(name, detector);
    }
    detector.heard(nowMs);
  }

  /** A member's phi, or undefined if it has never answered. */
  phi(name: string, nowMs: number): number | undefined {
    return this.#detectors.get(name)?.phi(nowMs);
  }

  forget(name: string): void {
    this.#detectors.delete(name);
  }

  /** Discounts a pause of this process. */
  excuse(ms: number): void {
    for (const detector of this.#detectors.values()) detector.excuse(ms);
  }
}
