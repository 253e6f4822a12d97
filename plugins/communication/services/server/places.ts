/**
 * The `concurrency` of a service or a method: how many of its calls run at once on this node.
 *
 * No call waits here, since a place may become free on another server first. A full server refuses
 * the call, and its caller asks for a place (caller/place_queue.ts). Free places go to the callers
 * that have asked, in turn, and are reserved until their calls arrive.
 */
import {
  type Deadline,
  type Deadlines,
  encodeFailure,
  type Failure,
  type IncomingHandlers,
  MycnetError,
  type ServeOptions,
  type ServiceDefinition,
} from "../../../../core/mod.ts";
import { encodeBody } from "../wire.ts";
import type { PlaceRequest } from "../place_wire.ts";
import type { ServerExchange } from "./incoming_call.ts";
import { isEndless } from "./served_method.ts";

/** How long a place stays reserved for a call that does not arrive, in ms. */
const reservedMs = 2000;

/** A caller's open request for places. */
interface WaitingCaller {
  readonly caller: string;
  readonly id: number;
  readonly wanted: number;
  readonly exchange: ServerExchange;
}

/** The places that are reserved for one request. */
interface Reservation {
  readonly id: number;
  count: number;
  readonly expiry: Deadline;
}

/** The places of one limit. The links' limits bound the requests for them. */
export class Places {
  readonly #limit: number;
  readonly #deadlines: Deadlines;
  /** In the order of their requests. */
  readonly #waiting = new Set<WaitingCaller>();
  /** By caller, oldest first. */
  readonly #reservations = new Map<string, Reservation[]>();
  /** The places that are in use or reserved. */
  #taken = 0;
  #isClosed = false;

  constructor(limit: number, deadlines: Deadlines) {
    this.#limit = limit;
    this.#deadlines = deadlines;
  }

  /** True if a call from that node would get a place. */
  hasPlaceFor(caller: string): boolean {
    return this.#taken < this.#limit || this.#reservations.has(caller);
  }

  /** Takes a place for a call. {@linkcode hasPlaceFor} must be true. */
  take(caller: string): void {
    this.#taken++;
    // The latest one, so that the place of a call that never comes does expire.
    const reservation = this.#reservations.get(caller)?.at(-1);
    if (reservation !== undefined) this.#unreserve(caller, reservation, 1);
  }

  /** Frees the place of a call whose handler has finished. */
  give(): void {
    this.#taken--;
    this.#grant();
  }

  /**
   * The answer to a call without a place. Its code is `unavailable`, which a caller retries until
   * its timeout.
   */
  refusal(route: string): Failure {
    const message = `this node is full: its concurrency for ${route} is ${this.#limit}`;
    return { code: "unavailable", message, mayHaveRun: false, full: "limit" };
  }

  /** Answers with a number of reserved places, once there is one. */
  request(
    caller: string,
    { id, wanted, unused }: PlaceRequest,
    exchange: ServerExchange,
  ): IncomingHandlers | undefined {
    const earlier = this.#reservations.get(caller)?.find((it) => it.id === unused?.id);
    if (earlier !== undefined) this.#unreserve(caller, earlier, unused!.count);
    const waiting = { caller, id, wanted, exchange };
    if (wanted === 0) exchange.respond(encodeBody(0));
    else if (this.#isClosed) refusePlaces(exchange);
    else this.#waiting.add(waiting);
    this.#grant();
    if (!this.#waiting.has(waiting)) return undefined;
    return { item() {}, end() {}, writable() {}, closed: () => void this.#waiting.delete(waiting) };
  }

  /** Grants no more places, because the service drains. */
  close(): void {
    this.#isClosed = true;
    const waiting = [...this.#waiting];
    this.#waiting.clear();
    for (const { exchange } of waiting) refusePlaces(exchange);
  }

  #grant(): void {
    for (const waiting of this.#waiting) {
      const free = this.#limit - this.#taken;
      if (free <= 0) return;
      const count = Math.min(waiting.wanted, Math.ceil(free / this.#waiting.size));
      this.#waiting.delete(waiting);
      this.#reserve(waiting, count);
      waiting.exchange.respond(encodeBody(count));
    }
  }

  #reserve({ caller, id }: WaitingCaller, count: number): void {
    const expiry = this.#deadlines.add(reservedMs, () => {
      this.#unreserve(caller, reservation, Infinity);
      this.#grant();
    });
    const reservation: Reservation = { id, count, expiry };
    this.#reservations.getOrInsert(caller, []).push(reservation);
    this.#taken += count;
  }

  #unreserve(caller: string, reservation: Reservation, most: number): void {
    const count = Math.min(most, reservation.count);
    reservation.count -= count;
    this.#taken -= count;
    if (reservation.count > 0) return;
    reservation.expiry.cancel();
    const others = this.#reservations.get(caller)!.filter((it) => it !== reservation);
    if (others.length === 0) this.#reservations.delete(caller);
    else this.#reservations.set(caller, others);
  }
}

/** Ends a request for places that this node cannot grant. */
export function refusePlaces(exchange: ServerExchange): undefined {
  const message = "this node has no places for that method";
  exchange.fail(encodeFailure({ code: "unavailable", message, mayHaveRun: false }));
}

/**
 * Returns the places of each method that has a limit.
 * @throws `invalid_argument` if `concurrency` names a method that the service lacks.
 */
export function placesByMethod(
  service: ServiceDefinition,
  concurrency: ServeOptions["concurrency"],
  deadlines: Deadlines,
): ReadonlyMap<string, Places> {
  if (typeof concurrency === "number") {
    const shared = new Places(concurrency, deadlines);
    // A subscriber would keep its place for ever.
    const methods = Object.entries(service.methods)
      .filter(([, definition]) => !isEndless({ definition, service }));
    return new Map(methods.map(([name]) => [name, shared]));
  }
  const places = new Map<string, Places>();
  for (const [name, limit] of Object.entries(concurrency ?? {})) {
    if (!Object.hasOwn(service.methods, name)) {
      const known = Object.keys(service.methods).join(", ");
      const message = `concurrency.${name}: ${service.name} has no such method; it has ${known}`;
      throw new MycnetError("invalid_argument", message);
    }
    if (limit !== undefined) places.set(name, new Places(limit, deadlines));
  }
  return places;
}
