/**
 * Dials addresses until a link is up, and reports refusals.
 *
 * An address does not identify a node. A name is resolved again for each attempt, and all of its
 * results are tried. Several nodes, including this one, may share a name or a load balancer, so the
 * node that answered last may not answer next time.
 *
 * Concurrent dials of one address share one attempt. An attempt runs to its end even if no caller
 * still waits: it is short, and an unused link is closed when idle.
 */
import type { LinkCloseReason } from "@mycnet/protocols/link";
import {
  codeOf,
  type Connection,
  dialUnanswered,
  hasIp,
  type Host,
  hostOf,
  linkRefused,
  MycnetError,
  parseAddress,
  slowdownOf,
  type Transport,
  transportsFor,
} from "../../../core/mod.ts";
import { firstOf } from "../../shared/network/first_of.ts";
import { SlowHandshakeError, slowHandshakeFactor } from "../../shared/network/handshake_timeout.ts";
import type { Link } from "./links/link.ts";
import type { AddressBook } from "./book.ts";
import { ErrorCounts } from "./metrics.ts";

/** The minimum timeout per address when a node has many addresses. */
const minAddressMs = 500;

interface DiallerSetup {
  readonly host: Host;
  readonly book: AddressBook;
  readonly refusals: RefusalLog;
  /**
   * The timeout for connecting to one address. The link applies the same timeout to its handshake.
   */
  readonly timeoutMs: number;
  /** Aborts when the node stops. */
  readonly signal: AbortSignal;
  transports(): Iterable<Transport>;
  /** This node's advertised addresses. */
  own(): readonly string[];
  /** True for a node whose relays are tried before its own addresses. */
  prefersRelay?(id: string): boolean;
  /** Opens a connection and starts a link on it. */
  start(
    connect: (signal: AbortSignal) => Promise<Connection>,
    address: string,
    expected: string | undefined,
    slot: number,
    handshakeMs: number,
  ): Promise<Link>;
}

/** Called at the end of a handshake, with undefined if the link is up. */
type Settle = (reason: LinkCloseReason | undefined) => void;

/** Dials addresses, sharing concurrent attempts. */
export class Dialler {
  readonly #setup: DiallerSetup;
  readonly #attempts = new Map<string, Promise<Link>>();
  readonly #handshakes = new Map<Link, Settle>();
  /** Failed dials, by error code. */
  readonly errors: ErrorCounts = new ErrorCounts();

  constructor(setup: DiallerSetup) {
    this.#setup = setup;
  }

  /** The timeout of a dial that starts now. */
  get #timeoutMs(): number {
    return slowdownOf(this.#setup.host) * this.#setup.timeoutMs;
  }

  /** The number of failed dials. */
  get failures(): number {
    return this.errors.total;
  }

  /**
   * Returns true for an address that always refers to this node. False for a host name, which may
   * resolve to other nodes.
   */
  isSelf(address: string): boolean {
    const { scheme, target } = parseAddress(address);
    const own = this.#setup.own();
    return [...this.#setup.transports()].some((it) =>
      (scheme === undefined || scheme === it.scheme) &&
      (it.resolve === undefined || hasIp(target)) && own.includes(`${it.scheme}://${target}`)
    );
  }

  /**
   * Tries addresses in order until a link is up ({@linkcode firstOf}).
   * @param id The expected node, if known.
   * @param slot The link's slot. If absent, this is the first link, and relays are tried too.
   * @param refused Called for each refusal, while other addresses may still be silent.
   * @throws {MycnetError} The most informative error, or the first refusal that would apply to all
   * addresses.
   */
  round(
    addresses: readonly string[],
    id: string | undefined,
    slot?: number,
    refused?: (error: unknown) => void,
  ): Promise<Link> {
    return this.#round(addresses, id, this.#timeoutMs, slot, refused);
  }

  /** Like {@linkcode round}, with a longer timeout, for a node that is slow to answer. */
  slowRound(addresses: readonly string[], id: string | undefined): Promise<Link> {
    const timeoutMs = Math.max(slowHandshakeFactor * this.#setup.timeoutMs, this.#timeoutMs);
    return this.#round(addresses, id, timeoutMs, undefined);
  }

  #round(
    addresses: readonly string[],
    id: string | undefined,
    timeoutMs: number,
    slot: number | undefined,
    refused?: (error: unknown) => void,
  ): Promise<Link> {
    const detours = id !== undefined && slot === undefined ? this.detours(id) : [];
    const prefersRelay = detours.length > 0 && this.#setup.prefersRelay?.(id!);
    const paths = prefersRelay ? [...detours, ...addresses] : [...addresses, ...detours];
    if (paths.length === 0) {
      return Promise.reject(new MycnetError("unreachable", "no address is known for the node"));
    }
    const link = this.#firstOf(paths, timeoutMs, (address, ms) => {
      const attempt = this.dial(address, id, ms, slot);
      attempt.catch((error) => {
        if (errorRank(error) > 0) refused?.(error);
      });
      return attempt;
    });
    if (id !== undefined && !slot) link.catch(() => this.#setup.host.emit(dialUnanswered, id));
    return link;
  }

  /** Returns the addresses that may reach a node through relays. */
  detours(id: string): string[] {
    return [...this.#setup.transports()].flatMap((it) => it.detours?.(id) ?? []);
  }

  /**
   * Resolves an address, and dials one result that is not known to belong to a linked node. This
   * discovers further nodes behind one name.
   */
  async explore(address: string, linked: (id: string) => boolean): Promise<void> {
    const { host, book, timeoutMs } = this.#setup;
    const places = (await this.#places(address, timeoutMs)).filter((it) => {
      const id = book.idAt(it);
      return !this.isSelf(it) && (id === undefined || !linked(id));
    });
    const place = places[Math.floor(host.random() * places.length)];
    if (place !== undefined) await this.dial(place);
  }

  /**
   * Dials one address, or joins the attempt that is in progress.
   * @throws {MycnetError} `unreachable`, `timeout`, `refused`, `overloaded`, `closed` or
   * `address_invalid`.
   */
  async dial(
    address: string,
    id?: string,
    timeoutMs: number = this.#timeoutMs,
    slot = 0,
  ): Promise<Link> {
    if (this.isSelf(address)) {
      throw new RefusedError("self", `${address} is this node itself`, "us");
    }
    const key = slot === 0 ? address : `${address} ${slot}`;
    let attempt = this.#attempts.get(key);
    if (attempt === undefined) {
      attempt = this.#attempt(address, id, timeoutMs, slot);
      this.#attempts.set(key, attempt);
      const done = () => void this.#attempts.delete(key);
      attempt.then(done, done);
    }
    const link = await attempt;
    if (id !== undefined && link.peer.id !== id) {
      throw new RefusedError(
        "wrong_node",
        `expected node "${id}" at ${address}, but found "${link.peer.id}"`,
        "us",
      );
    }
    return link;
  }

  /** Resolves when all attempts in progress have settled. */
  async settled(): Promise<void> {
    await Promise.allSettled(this.#attempts.values());
  }

  /** Reports that a dialled link is up. */
  up(link: Link): void {
    this.#handshakes.get(link)?.(undefined);
  }

  /** Reports that a dialled link ended before it was up. */
  down(link: Link, reason: LinkCloseReason): void {
    this.#handshakes.get(link)?.(reason);
  }

  async #attempt(
    address: string,
    id: string | undefined,
    timeoutMs: number,
    slot: number,
  ): Promise<Link> {
    try {
      const places = await this.#places(address, timeoutMs);
      const link = await this.#firstOf(places, timeoutMs, async (place, timeoutMs) => {
        const link = await this.connect(place, id, timeoutMs, slot);
        this.#setup.book.answered(place, link.peer.id);
        return link;
      });
      this.#setup.book.answered(address, link.peer.id);
      this.#setup.refusals.forget(address);
      return link;
    } catch (error) {
      if (error instanceof RefusedError) {
        const { refusal: code, message, by } = error;
        this.#setup.refusals.tell({ address, direction: "dialled", code, message, by });
        // Reaching this node through a shared name does not count as a failure.
        if (code === "self") throw error;
      }
      this.errors.count(codeOf(error) ?? "internal");
      throw error;
    }
  }

  /** Resolves an address to its current targets, each with its scheme. */
  async #places(address: string, timeoutMs: number): Promise<string[]> {
    const { signal } = this.#setup;
    const { target } = parseAddress(address);
    const transport = this.#transport(address);
    if (transport.resolve === undefined) return [address];
    const targets = await transport.resolve(target, { signal, timeoutMs });
    return targets.map((it) => it === target ? address : `${transport.scheme}://${it}`);
  }

  #transport(address: string): Transport {
    const parsed = parseAddress(address);
    const [transport] = transportsFor(parsed, this.#setup.transports());
    if (transport !== undefined) return transport;
    throw new MycnetError(
      "unreachable",
      parsed.scheme === undefined
        ? `cannot dial ${address}: no transport is running`
        : `cannot dial ${address}: no "${parsed.scheme}" transport is running`,
    );
  }

  #firstOf(
    paths: readonly string[],
    timeoutMs: number,
    attempt: (path: string, timeoutMs: number) => Promise<Link>,
  ): Promise<Link> {
    const { host } = this.#setup;
    return firstOf({
      host,
      paths,
      timeoutMs,
      minTimeoutMs: minAddressMs,
      attemptDelayMs: slowdownOf(host) * attemptDelayMs,
      try: attempt,
      final: (error) => {
        const refusal = refusalOf(error);
        return refusal !== undefined && !addressRefusals.has(refusal) && isPermanent(refusal) ||
          codeOf(error) === "closed" || codeOf(error) === "overloaded";
      },
      // A refusal is more informative than the silence of another address.
      worse: (before, next) => errorRank(next) >= errorRank(before) ? next : before,
    });
  }

  /** Opens a link to one address, without sharing the attempt or updating the address book. */
  async connect(
    address: string,
    id: string | undefined,
    timeoutMs: number,
    slot: number,
  ): Promise<Link> {
    const { signal, start } = this.#setup;
    const transport = this.#transport(address);
    const { target } = parseAddress(address);
    const connect = (overtaken: AbortSignal) =>
      transport.dial(target, { signal: AbortSignal.any([signal, overtaken]), timeoutMs });
    const handshakeMs = Math.max(timeoutMs, this.#timeoutMs);
    const link = await start(connect, address, id, slot, handshakeMs);
    if (link.upAtMs === undefined) await this.#handshake(link, address);
    return link;
  }

  #handshake(link: Link, address: string): Promise<void> {
    if (link.ended !== undefined) return Promise.reject(errorOf(link.ended, address));
    return new Promise((resolve, reject) => {
      this.#handshakes.set(link, (reason) => {
        this.#handshakes.delete(link);
        if (reason === undefined) resolve();
        else reject(errorOf(reason, address));
      });
    });
  }
}

/** Refusals that apply only to the address dialled, so the next address is still tried. */
const addressRefusals: ReadonlySet<string> = new Set(["wrong_node", "self"]);

/**
 * Ranks errors by how informative they are: a refusal, then no answer, then reaching this node
 * itself.
 */
function errorRank(error: unknown): number {
  const refusal = refusalOf(error);
  return refusal === undefined ? 0 : refusal === "self" ? -1 : 1;
}

function errorOf(reason: LinkCloseReason, address: string): MycnetError {
  switch (reason.kind) {
    case "refused":
      return new RefusedError(
        reason.code,
        reason.by === "us"
          ? `the node at ${address} was refused: ${reason.message}`
          : `the node at ${address} refused the link: ${reason.message}`,
        reason.by,
      );
    case "timeout":
      return new SlowHandshakeError(`the handshake with ${address} timed out`);
    default:
      return new MycnetError("unreachable", `the link to ${address} failed: ${reason.message}`);
  }
}

/**
 * The longest wait for one address before the next is dialled in parallel. A loaded machine needs
 * 500 ms for a handshake, and two successful dials leave a surplus link.
 */
const attemptDelayMs = 1000;

/** Refusals that a retry will not change. Such seeds are redialled only at the maximum backoff. */
const permanent: ReadonlySet<string> = new Set([
  "cluster",
  "identity",
  "unauthenticated",
  "removed",
  "name_taken",
  "self",
  "node_type",
  "version",
  "profile",
  "wrong_node",
]);

/** The remedy for each refusal code. */
const remedies: Readonly<Record<string, string>> = {
  version: "Upgrade the older of the two nodes.",
  cluster: "Check mycnet.node.cluster on both nodes, and that the address belongs to this cluster.",
  identity:
    "Reissue the peer's certificate: its name must match the peer's configured id and type.",
  unauthenticated:
    "Give both nodes currently valid certificates from the same CA, and use tls or quic.",
  removed: "To bring that machine back, delete its state folder and join again.",
  name_taken:
    "Delete the state folder of the rejected machine, and join it again under another id.",
  node_type: "Check the types of both nodes.",
  self: "This is harmless. To avoid it, remove this node's own address from its seeds.",
  wrong_node: "Another node answers at that address; correct the seed's id or address.",
  duplicate:
    "Two processes use the same node id, or the node just restarted. Stop the other process, " +
    "or wait a moment.",
  profile: "Make mycnet.profiles compatible on both nodes.",
  transcript: "Something between the two nodes is modifying the traffic; check the network path.",
  full: "Raise mycnet.node.maxConnections on that node, or connect to fewer nodes.",
  shutting_down: "The peer is stopping; it will be dialled again.",
  not_admitted: "The peer's policy does not admit this node; contact its operator.",
  protocol: "The other side does not speak the mycnet protocol; check the address.",
  timeout: "The handshake timed out; check the load on both nodes.",
};

/**
 * The causes of `unauthenticated` that valid certificates do not cure. Every release sends that one
 * code for them, so only the reason tells them apart.
 */
const unauthenticatedRemedies: readonly { readonly reason: RegExp; readonly remedy: string }[] = [{
  reason: /^the transport "/,
  remedy: "Link the two nodes over tls or quic. On a trusted network, you may instead set " +
    "plugins.peers.insecure on the node that refused.",
}, {
  reason: /^the cipher suite /,
  remedy:
    "Add that suite to plugins.tls.cipherSuites on the node that refused, or remove the option.",
}, {
  reason: /^its certificate was issued by .* removed/,
  remedy:
    "Delete the state folder of the rejected machine, and join it again through a current member.",
}];

function remedyOf({ code, message }: RefusalEvent): string {
  const specific = code === "unauthenticated"
    ? unauthenticatedRemedies.find(({ reason }) => reason.test(message))
    : undefined;
  return specific?.remedy ?? remedies[code] ?? "See the peer's log for details.";
}

/** The number of (address, code) pairs that are remembered, so that a reason is logged once. */
const maxRemembered = 200;
/** The maximum number of distinct reasons logged per address and code. */
const maxReasons = 8;
/** The time after which a reason is logged again. */
const repeatAfterMs = 600_000;
const maxLinesPerMinute = 30;

/** Returns true for a refusal that a retry will not change. */
export function isPermanent(code: string): boolean {
  return permanent.has(code);
}

/** A dial that was refused, with the code of the refusal. */
class RefusedError extends MycnetError {
  /** The refusal code, such as `"cluster"`. */
  readonly refusal: string;
  /** The side that refused. */
  readonly by: "us" | "peer";

  constructor(refusal: string, message: string, by: "us" | "peer") {
    super(refusal === "full" && by === "us" ? "overloaded" : "refused", message);
    this.refusal = refusal;
    this.by = by;
  }
}

/**
 * Returns the refusal code of an error, if any. Also accepts errors from another copy of the
 * runtime.
 */
export function refusalOf(error: unknown): string | undefined {
  const refusal = (error as { refusal?: unknown } | null | undefined)?.refusal;
  return typeof refusal === "string" ? refusal : undefined;
}

interface RefusalEvent {
  /** The address dialled, or that of an inbound connection. */
  readonly address: string;
  readonly direction: "dialled" | "accepted";
  readonly code: string;
  readonly message: string;
  readonly by: "us" | "peer";
}

/**
 * Emits an event for every refusal, and logs each distinct one once.
 *
 * A misconfigured peer may be refused at every retry for days. The log gets one line with cause and
 * remedy per address, code and reason, repeated after `repeatAfterMs`. Reasons per address are
 * limited, because peers write them. Lines per minute are limited, because unauthenticated peers
 * choose their source addresses.
 */
export class RefusalLog {
  readonly #host: Host;
  /** When each reason was logged, by address and code. */
  readonly #logged = new Map<string, Map<string, number>>();
  #minute = -1;
  #lines = 0;

  constructor(host: Host) {
    this.#host = host;
  }

  /** Emits the refusal, and logs it unless it was logged recently. */
  tell(event: RefusalEvent): void {
    const { address, code, message, by, direction } = event;
    this.#host.emit(linkRefused, { address, code, message, by });
    const key = `${direction === "dialled" ? address : hostOf(address)} ${code}`;
    const now = this.#host.now();
    const reasons = this.#logged.get(key) ?? new Map<string, number>();
    for (const [reason, atMs] of reasons) if (now - atMs >= repeatAfterMs) reasons.delete(reason);
    if (reasons.has(message) || reasons.size >= maxReasons || !this.#mayLog(now)) return;
    reasons.set(message, now);
    this.#logged.delete(key);
    this.#logged.set(key, reasons);
    if (this.#logged.size > maxRemembered) {
      this.#logged.delete(this.#logged.keys().next().value!);
    }
    const remedy = remedyOf(event);
    // A node that finds itself in a shared list of seeds is normal.
    const level = code === "self" ? "info" : "warn";
    this.#host.log[level]("Link refused.", {
      address,
      direction,
      by,
      code,
      reason: message,
      remedy,
    });
  }

  /** Called after a successful dial, so that the next refusal from this address is logged again. */
  forget(address: string): void {
    if (this.#logged.size === 0) return;
    for (const key of this.#logged.keys()) {
      if (key.startsWith(`${address} `)) this.#logged.delete(key);
    }
  }

  #mayLog(nowMs: number): boolean {
    const minute = Math.floor(nowMs / 60_000);
    if (minute !== this.#minute) {
      this.#minute = minute;
      this.#lines = 0;
    }
    return this.#lines++ < maxLinesPerMinute;
  }
}
