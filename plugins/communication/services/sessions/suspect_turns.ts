/**
 * Keeps session calls apart that may have killed a process, whichever nodes make them.
 *
 * Before it retries such a call, the caller asks the owner for a turn, and holds that exchange open
 * until the attempt ends. The call itself is not in flight while it waits, so a crash then is not
 * its loss. `limited` turns run together, and an `alone` turn runs beside no other.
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
      const [first] = this.#granted;
      if (first !== undefined && (first.isAlone || request.isAlone)) return;
      this.#waiting.delete(request);
      this.#granted.add(request);
      request.exchange.accept?.();
    }
  }
}

/** A caller's request for a turn. Disposing of it gives the turn up. */
export class Turn implements ExchangeHandlers, Disposable {
  isGranted = false;
  readonly #process: string;
  readonly #isolation: Isolation;
  readonly #granted: () => void;
  /** The links that have not been asked yet. */
  readonly #links: PeerLink[];
  #exchange: Exchange | undefined;
  #isBroken = false;
  #isGivenUp = false;

  /** @param self the link to this node. It orders its own calls if the owner refuses. */
  constructor(owner: PeerLink, self: PeerLink, isolation: Isolation, granted: () => void) {
    this.#process = processKey(owner.peer);
    this.#isolation = isolation;
    this.#granted = granted;
    this.#links = [owner, self];
    this.#askNext();
  }

  /** True if this is still the turn to wait for. */
  isFor(owner: PeerLink, isolation: Isolation): boolean {
    return !this.#isBroken && isolation === this.#isolation &&
      processKey(owner.peer) === this.#process;
  }

  accepted(): void {
    this.isGranted = true;
    // A call whose attempt has failed meanwhile is pausing. Waking it would repeat that without end.
    queueMicrotask(() => {
      if (!this.#isGivenUp) this.#granted();
    });
  }

  failure(): void {
    if (!this.isGranted) this.#askNext();
  }

  closed({ code }: ExchangeEnd): void {
    if (code === "link_lost") this.#isBroken = true;
    else this.failure();
  }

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

  #askNext(): void {
    const link = this.#links.shift();
    if (link === undefined) return this.accepted();
    const fields = { route: routes[this.#isolation] };
    try {
      this.#exchange = link.open(messageTypes["service.call"], fields, noBody, false, this);
    } catch {
      this.#askNext();
    }
  }
}

const noBody = new Uint8Array();
