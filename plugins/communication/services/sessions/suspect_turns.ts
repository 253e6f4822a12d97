/**
 * A readers-writer lock on each owner, for session calls that may have crashed a process.
 *
 * A crash interrupts all calls on an owner, so each becomes a _suspect_ (suspect_call.ts). To find
 * the culprit, suspects are retried apart from each other, whichever nodes make them. `limited`
 * turns run together, and an `alone` turn runs beside no other.
 *
 * A caller asks the owner for a turn, and keeps that exchange open until its attempt ends. The call
 * itself is not in flight while it waits, so a crash during the wait does not count against it.
 *
 * Calls have deadlines, so they do not share the node's slots for suspects with long jobs.
 */
import { messageTypes } from "@mycnet/protocols/frame";
import {
  encodeFailure,
  type Exchange,
  type ExchangeHandlers,
  type IncomingHandlers,
  type PeerLink,
} from "../../../../core/mod.ts";
import type { Isolation } from "../../../shared/calls/suspects.ts";
import type { ExchangeEnd } from "../caller/attempts.ts";
import { processKey } from "./call_losses.ts";
import type { ServerExchange } from "../server/incoming_call.ts";

const routes = { limited: "mycnet.turns/limited", alone: "mycnet.turns/alone" } as const;

interface TurnRequest {
  readonly exchange: ServerExchange;
  readonly isAlone: boolean;
}

/** Grants a node's turns, first come, first served. The links' limits bound the requests. */
export class TurnServer implements Disposable {
  readonly #waiting = new Set<TurnRequest>();
  readonly #granted = new Set<TurnRequest>();

  /** Queues a request. Returns undefined if the route does not ask for a turn. */
  request(exchange: ServerExchange, route: string | undefined): IncomingHandlers | undefined {
    if (route !== routes.limited && route !== routes.alone) return undefined;
    const request = { exchange, isAlone: route === routes.alone };
    this.#waiting.add(request);
    this.#grant();
    const closed = (): void => {
      this.#waiting.delete(request);
      this.#granted.delete(request);
      this.#grant();
    };
    return { item() {}, end() {}, writable() {}, closed };
  }

  /** Ends the exchanges, which would keep their links from closing. */
  [Symbol.dispose](): void {
    const requests = [...this.#granted, ...this.#waiting];
    this.#granted.clear();
    this.#waiting.clear();
    const failure = encodeFailure({ code: "unavailable", message: "the node is stopping" });
    for (const { exchange } of requests) exchange.fail(failure);
  }

  #grant(): void {
    for (const request of this.#waiting) {
      // An `alone` turn is the only granted one, so the first tells the kind of all.
      const [running] = this.#granted;
      const conflicts = running !== undefined && (running.isAlone || request.isAlone);
      if (conflicts) return;
      this.#waiting.delete(request);
      this.#granted.add(request);
      request.exchange.accept?.();
    }
  }
}

/** A caller's request for a turn. Disposing of it gives the turn up. */
export class SuspectTurn implements ExchangeHandlers, Disposable {
  isGranted = false;
  readonly #process: string;
  readonly #isolation: Isolation;
  readonly #onGranted: () => void;
  /** The links on which the turn has not been requested yet. If all refuse, the call just runs. */
  readonly #links: PeerLink[];
  #exchange: Exchange | undefined;
  #isLinkLost = false;
  #isGivenUp = false;

  /** @param self the link to this node, which grants the turn if the owner refuses the request. */
  constructor(owner: PeerLink, self: PeerLink, isolation: Isolation, onGranted: () => void) {
    this.#process = processKey(owner.peer);
    this.#isolation = isolation;
    this.#onGranted = onGranted;
    this.#links = [owner, self];
    this.#requestOnNextLink();
  }

  /** True if this is still the turn to wait for. */
  isFor(owner: PeerLink, isolation: Isolation): boolean {
    return !this.#isLinkLost && isolation === this.#isolation &&
      processKey(owner.peer) === this.#process;
  }

  /** The turn is granted: the server has accepted the exchange, or no link is left to ask. */
  accepted(): void {
    this.isGranted = true;
    // Deferred, as the constructor may get here. If the call has given the turn up by then, it is
    // pausing after a failed attempt, and waking it would start a busy loop.
    queueMicrotask(() => {
      if (!this.#isGivenUp) this.#onGranted();
    });
  }

  failure(): void {
    if (!this.isGranted) this.#requestOnNextLink();
  }

  closed({ code }: ExchangeEnd): void {
    if (code === "link_lost") this.#isLinkLost = true;
    else this.failure();
  }

  /** A server grants a turn by accepting the exchange. A response means that it has not. */
  response(): void {
    this.failure();
  }

  item(): void {}
  end(): void {}
  writable(): void {}

  [Symbol.dispose](): void {
    this.#isGivenUp = true;
    this.#links.length = 0;
    this.#exchange?.reset("cancelled");
  }

  #requestOnNextLink(): void {
    const link = this.#links.shift();
    if (link === undefined) return this.accepted();
    const fields = { route: routes[this.#isolation] };
    try {
      this.#exchange = link.open(messageTypes["service.call"], fields, noBody, false, this);
    } catch {
      this.#requestOnNextLink();
    }
  }
}

const noBody = new Uint8Array();
