/**
 * The calls that wait because all their servers are full (server/places.ts).
 *
 * Each method has one queue (`plugins/shared/calls/wait_queue.ts`). It keeps one request for places
 * open at each full server, so an input is not sent again until it has a place. New calls skip
 * those servers, and so cannot overtake the calls that wait.
 */
import { defined } from "@mycnet/protocols/codec";
import { messageTypes } from "@mycnet/protocols/frame";
import {
  type Deadline,
  type Deadlines,
  type Exchange,
  withoutCallContext,
} from "../../../../core/mod.ts";
import { type Waiter, WaitQueue } from "../../../shared/calls/wait_queue.ts";
import { tryDecode } from "../../../shared/encoding/decoding.ts";
import { type PlaceRequest, placesRoute, type UnusedPlaces } from "../place_wire.ts";
import type { ServerNode } from "../routing/server_node.ts";
import { encodeBody } from "../wire.ts";

/** The most calls that wait for one method. */
export const maxQueuedCalls = 10_000;
/** The time between two looks for servers that are new, or no longer known to be full, in ms. */
const reviewMs = 500;
/** The most calls that one look sends to such servers, which may be full too. */
const maxResumed = 100;

/** A call in a queue. */
export interface QueuedCall extends Waiter {
  /** Returns the servers that it may go to. */
  servers(): readonly ServerNode[];
  /** Continues the call. @param granted the server that has reserved a place for it, if any. */
  resume(granted?: string): void;
}

/** A request for places that has not been answered. */
interface OpenRequest {
  withdraw(): void;
}

/** The queues of a node. A method has one only while its calls wait. */
export class PlaceQueues {
  readonly #deadlines: Deadlines;
  readonly #queues = new Map<string, PlaceQueue>();
  #requests = 0;

  constructor(deadlines: Deadlines) {
    this.#deadlines = deadlines;
  }

  /** Returns the queue of a method, if calls wait for it. */
  get(route: string): PlaceQueue | undefined {
    return this.#queues.size === 0 ? undefined : this.#queues.get(route);
  }

  /**
   * Queues a call until the result is disposed of, or the call is resumed.
   * @param full its servers that are full.
   * @returns undefined if the queue has no room.
   */
  add(route: string, call: QueuedCall, full: readonly ServerNode[]): Disposable | undefined {
    const create = (): PlaceQueue =>
      new PlaceQueue(route, {
        deadlines: this.#deadlines,
        nextRequestId: () => this.#requests++,
        closed: () => this.#queues.delete(route),
      });
    return this.#queues.getOrInsertComputed(route, create).add(call, full);
  }
}

/** What a queue needs of its node. */
interface QueueOwner {
  readonly deadlines: Deadlines;
  nextRequestId(): number;
  /** Called when the queue has become empty. It is not used again. */
  closed(): void;
}

/** The waiting calls of one method. */
export class PlaceQueue {
  readonly #route: string;
  readonly #owner: QueueOwner;
  readonly #calls: WaitQueue<QueuedCall>;
  /** The open requests for places, by server. */
  readonly #requests = new Map<string, OpenRequest>();
  #review: Deadline | undefined;

  constructor(route: string, owner: QueueOwner) {
    this.#route = route;
    this.#owner = owner;
    this.#calls = new WaitQueue(owner.deadlines);
    this.#reviewLater();
  }

  /** True if a server is known to be full. */
  isFull(server: string): boolean {
    return this.#requests.has(server);
  }

  /** See {@linkcode PlaceQueues.add}. */
  add(call: QueuedCall, full: readonly ServerNode[]): Disposable | undefined {
    if (this.#calls.size >= maxQueuedCalls) return undefined;
    const place = this.#calls.add(call);
    for (const server of full) {
      if (!this.isFull(server.id)) this.#request(server, this.#calls.size);
    }
    return {
      [Symbol.dispose]: () => {
        place[Symbol.dispose]();
        this.#closeIfEmpty();
      },
    };
  }

  /** Removes and returns the next calls that pass a test. */
  #takeCalls(most: number, test: (call: QueuedCall) => boolean): QueuedCall[] {
    const taken: QueuedCall[] = [];
    while (taken.length < most) {
      const place = this.#calls.next(test);
      if (place === undefined) break;
      this.#calls.took(place);
      taken.push(place.waiter);
    }
    return taken;
  }

  #closeIfEmpty(): void {
    if (this.#calls.size > 0 || this.#review === undefined) return;
    this.#review.cancel();
    this.#review = undefined;
    this.#owner.closed();
    const requests = [...this.#requests.values()];
    this.#requests.clear();
    for (const it of requests) it.withdraw();
  }

  #reviewLater(): void {
    this.#review = this.#owner.deadlines.add(reviewMs, () => {
      this.#reviewLater();
      const calls = this.#takeCalls(maxResumed, (it) => !this.#hasOnlyFullServers(it));
      this.#closeIfEmpty();
      for (const call of calls) call.resume();
    });
  }

  #hasOnlyFullServers(call: QueuedCall): boolean {
    const servers = call.servers();
    return servers.length > 0 && servers.every(({ id }) => this.isFull(id));
  }

  #granted(server: ServerNode, id: number, count: number): void {
    const mayUseIt = (call: QueuedCall): boolean =>
      call.servers().some((it) => it.id === server.id);
    const calls = this.#takeCalls(count, mayUseIt);
    if (calls.length < count) this.#request(server, 0, { id, count: count - calls.length });
    else if (this.#calls.size > 0) this.#request(server, this.#calls.size);
    this.#closeIfEmpty();
    for (const call of calls) call.resume(server.id);
  }

  /** If the request fails, the server no longer counts as full, and the next review tries it. */
  #request(server: ServerNode, wanted: number, unused?: UnusedPlaces): void {
    const id = this.#owner.nextRequestId();
    const body = encodeBody(
      defined({ route: this.#route, wanted, id, unused } satisfies PlaceRequest),
    );
    const ended = (count: unknown): void => {
      if (wanted === 0) return;
      this.#requests.delete(server.id);
      if (typeof count === "number" && Number.isSafeInteger(count) && count > 0) {
        this.#granted(server, id, count);
      }
    };
    const exchange = openRequest(server, body, ended);
    if (exchange === undefined || wanted === 0) return;
    const withdraw = (): void => {
      exchange.reset("cancelled");
      // Its answer may be on the way, and the places would then stay reserved.
      this.#request(server, 0, { id, count: wanted });
    };
    this.#requests.set(server.id, { withdraw });
  }
}

/** Returns undefined if the server has no link that takes the request. */
function openRequest(
  { link }: ServerNode,
  body: Uint8Array,
  ended: (answer: unknown) => void,
): Exchange | undefined {
  const fields = { route: placesRoute, priority: "high" } as const;
  try {
    return withoutCallContext(() =>
      link?.open(messageTypes["service.call"], fields, body, false, {
        response: (_fields, answer) => ended(tryDecode(answer)),
        failure: () => ended(undefined),
        closed: () => ended(undefined),
        item() {},
        end() {},
        writable() {},
      })
    );
  } catch {
    return undefined;
  }
}
