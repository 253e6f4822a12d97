/** Serf queries, incoming and outgoing. */
import { formatAddress } from "../swim/address.ts";
import { textOf } from "../text.ts";
import {
  type Context,
  type RespondResult,
  SerfError,
  type SerfQuery,
  type SerfQueryHandle,
  type SerfQueryListener,
  type SerfQueryRequest,
} from "./context.ts";
import { LamportBuffer, type LamportClock } from "./lamport.ts";
import type { Members } from "./members.ts";
import { Regexp, RegexpError } from "./regexp.ts";
import {
  decodeFilter,
  encodeNodeFilter,
  encodeQuery,
  encodeQueryResponse,
  encodeRelay,
  encodeTagFilter,
  queryFlag,
  type QueryMessage,
  type QueryResponseMessage,
  type RelayMessage,
  serfMessage,
} from "./wire/messages.ts";

// Incoming queries: filters, acknowledgements, responses and relays.
//
// Any sender of gossip can put any return address in a query and any target in a relay, and so make
// the whole cluster send packets to a victim. Therefore responses go only to the addresses of
// members that SWIM sees as alive, relays carry only responses and only to such addresses, and both
// are rate limited. Filters run on a regular expression engine whose cost is known in advance.

/** The name prefix of internal queries. */
export const internalPrefix = "_serf_";
/** The memberlist protocol version that a member must support to act as a relay. */
const relayVersion = 5;
/**
 * Tag values are cut to this length before matching, which bounds the cost. Metadata cannot be
 * longer.
 */
const maxTagCharacters = 512;

/** The machine's callbacks for {@linkcode IncomingQueries}. */
export interface QuerySink {
  /** Receives an internal query. */
  internal(query: SerfQuery): void;
  /** Receives this node's response to its own query. */
  own(response: QueryResponseMessage): void;
}

/** Handles the incoming queries of one machine. */
export class IncomingQueries {
  readonly #c: Context;
  readonly #members: Members;
  readonly #clock: LamportClock;
  readonly #recent: LamportBuffer<number>;
  readonly #sink: QuerySink;

  /** @param lastTime the Lamport time of the last query that a previous run saw. */
  constructor(
    context: Context,
    members: Members,
    clock: LamportClock,
    sink: QuerySink,
    lastTime: number | undefined,
  ) {
    this.#c = context;
    this.#members = members;
    this.#clock = clock;
    this.#sink = sink;
    const { queryBuffer, maxRemembered } = context.config;
    this.#recent = new LamportBuffer(
      queryBuffer,
      maxRemembered,
      (a, b) => a === b,
      (lastTime ?? -1) + 1,
    );
  }

  /**
   * Handles a query from any member, including this node. Returns true if it should be rebroadcast.
   */
  handle(query: QueryMessage): boolean {
    const c = this.#c;
    if (!this.#clock.admits(query.time, c.config.maxClockJump)) {
      c.counters.clockJumps++;
      return false;
    }
    this.#clock.witness(query.time);
    const result = this.#recent.add(query.time, query.id, this.#clock.time);
    if (result === "old") c.counters.old++;
    if (result !== "new") return false;
    c.counters.queries++;
    const rebroadcast = (query.flags & queryFlag.noBroadcast) === 0;
    if (!this.#matchesFilters(query.filters)) return rebroadcast;
    if ((query.flags & queryFlag.ack) !== 0) {
      this.#send(query, { flags: queryFlag.ack, payload: new Uint8Array(0) });
    }
    const incoming = this.#toSerfQuery(query);
    if (query.name.startsWith(internalPrefix)) this.#sink.internal(incoming);
    else c.emit({ type: "query", query: incoming });
    return rebroadcast;
  }

  /** Relays another member's response. */
  relay(relay: RelayMessage): void {
    const { counters, swim, nowMs } = this.#c;
    const to = formatAddress(relay.ip, relay.port);
    if (relay.message[0] !== serfMessage.queryResponse) return void counters.malformed++;
    if (swim.memberAt(to) === undefined) return void counters.strangers++;
    if (this.#c.afford()) swim.sendBestEffort(to, relay.message, nowMs);
  }

  #toSerfQuery(query: QueryMessage): SerfQuery {
    const deadlineMs = this.#c.nowMs + query.timeoutMs;
    let answered = false;
    return {
      name: query.name,
      payload: query.payload,
      time: query.time,
      from: query.source,
      deadlineMs,
      respond: (payload, nowMs): RespondResult => {
        this.#c.enter(nowMs);
        if (answered) return "twice";
        if (nowMs > deadlineMs) return "late";
        const result = this.#send(query, { flags: 0, payload: payload.slice() });
        answered = result === "sent";
        return result;
      },
    };
  }

  #send(
    query: QueryMessage,
    answer: { readonly flags: number; readonly payload: Uint8Array },
  ): RespondResult {
    const c = this.#c;
    const response = { time: query.time, id: query.id, from: c.name, ...answer };
    const bytes = encodeQueryResponse(c.writer, response);
    if (bytes.length > c.config.maxResponseBytes) return "too_large";
    const to = formatAddress(query.ip, query.port);
    if (query.source === c.name && to === c.swim.self.address) {
      this.#sink.own(response);
      return "sent";
    }
    if (c.swim.memberAt(to) === undefined) {
      c.counters.strangers++;
      return "refused";
    }
    if (!c.afford()) return "refused";
    c.swim.sendBestEffort(to, bytes, c.nowMs);
    if (query.relayFactor > 0) this.#relay(query, bytes);
    return "sent";
  }

  /**
   * Also sends a response through `relayFactor` other members, in case the direct packet is lost.
   */
  #relay(query: QueryMessage, message: Uint8Array): void {
    const c = this.#c;
    const { ip, port, source, relayFactor } = query;
    // As in Serf, relay only if there are enough other members.
    if (this.#members.size < relayFactor + 1) return;
    const bytes = encodeRelay(c.writer, { ip, port, name: source, message });
    if (bytes.length > c.config.maxResponseBytes) return;
    const others: string[] = [];
    for (const { name, status, versions, address } of this.#members.all()) {
      if (status === "alive" && versions[1] >= relayVersion && name !== c.name && name !== source) {
        others.push(address);
      }
    }
    for (let i = 0; i < relayFactor && others.length > 0; i++) {
      const at = Math.floor(c.random() * others.length);
      const [to] = others.splice(at, 1, others.at(-1)!);
      others.pop();
      if (c.afford()) c.swim.sendBestEffort(to!, bytes, c.nowMs);
    }
  }

  /** True if this node matches all filters. */
  #matchesFilters(filters: readonly Uint8Array[]): boolean {
    const c = this.#c;
    const tags = this.#members.get(c.name)?.tags ?? {};
    let steps = 0;
    for (const bytes of filters) {
      try {
        const filter = decodeFilter(bytes);
        if (filter.kind === "nodes") {
          if (!filter.nodes.includes(c.name)) return false;
          continue;
        }
        const regexp = new Regexp(filter.expression);
        const text = (tags[filter.tag] ?? "").slice(0, maxTagCharacters);
        steps += regexp.cost(text.length);
        if (steps > c.config.maxFilterSteps) throw new RegexpError("the filters take too long");
        if (!regexp.test(text)) return false;
      } catch {
        // An invalid, unknown or too expensive filter does not match.
        c.counters.filtersRefused++;
        return false;
      }
    }
    return true;
  }
}

// Outgoing queries, from sending until all members have responded or the timeout.
//
// A response carries the Lamport time and id of its query. Each member's acknowledgement and
// response count once, since relays and lossy networks duplicate them. The expected members follow
// from the filters and the member list at the time of sending, and the query ends as soon as all of
// them have responded. Members that joined later may respond until then.

/** The maximum query timeout, in ms. */
const maxTimeoutMs = 3_600_000;
/** The number of replies that a query accepts beyond one per expected member. */
const spareReplies = 64;

interface OpenQuery {
  readonly message: QueryMessage;
  readonly listener: SerfQueryListener;
  readonly deadlineMs: number;
  readonly acks: Set<string>;
  readonly responses: Set<string>;
  /** The members that are expected to respond. */
  readonly expected: ReadonlySet<string>;
  /** The expected members whose response, or requested acknowledgement, is still missing. */
  readonly missing: Set<string>;
}

/** The open queries of one machine. */
export class OutgoingQueries {
  readonly #c: Context;
  readonly #members: Members;
  readonly #clock: LamportClock;
  /** Keyed by Lamport time, which is unique among this node's queries. */
  readonly #open: Map<number, OpenQuery> = new Map();

  constructor(context: Context, members: Members, clock: LamportClock) {
    this.#c = context;
    this.#members = members;
    this.#clock = clock;
  }

  /** How many queries are open. */
  get size(): number {
    return this.#open.size;
  }

  /** When to call `timer`. Infinity if nothing is open. */
  get nextMs(): number {
    let nextMs = Infinity;
    for (const { deadlineMs } of this.#open.values()) nextMs = Math.min(nextMs, deadlineMs);
    return nextMs;
  }

  /** The timeout of a query that does not set one. */
  get defaultTimeoutMs(): number {
    const { gossipIntervalMs, queryTimeoutMult } = this.#c.config;
    const members = this.#c.swim.liveCount;
    return gossipIntervalMs * queryTimeoutMult * Math.ceil(Math.log10(members + 1));
  }

  /**
   * Opens and broadcasts a query. The caller must deliver it to this node.
   * @throws {SerfError} `too_large`, `bad_filter`, `too_many_queries`.
   */
  ask(
    request: SerfQueryRequest,
    listener: SerfQueryListener,
  ): { readonly message: QueryMessage; readonly handle: SerfQueryHandle } {
    const c = this.#c;
    if (this.#open.size >= c.config.maxOpenQueries) {
      throw new SerfError(
        "too_many_queries",
        `${this.#open.size} queries are open; the limit is ${c.config.maxOpenQueries}: wait ` +
          "for some to finish",
      );
    }
    const expected = this.#expected(request);
    const timeoutMs = Math.min(
      Math.max(1, request.timeoutMs ?? this.defaultTimeoutMs),
      maxTimeoutMs,
    );
    const { ip, port } = c.swim.self;
    const message: QueryMessage = {
      time: this.#clock.time,
      id: Math.floor(c.random() * 0x7fff_ffff),
      ip,
      port,
      source: c.name,
      filters: this.#filters(request),
      flags: request.ack ? queryFlag.ack : 0,
      relayFactor: Math.min(Math.max(0, Math.floor(request.relayFactor ?? 0)), 255),
      timeoutMs,
      name: request.name,
      payload: request.payload?.slice() ?? new Uint8Array(0),
    };
    const bytes = encodeQuery(c.writer, message);
    if (bytes.length > c.config.maxQueryBytes) {
      throw new SerfError(
        "too_large",
        `the query has ${bytes.length} bytes; the limit is ${c.config.maxQueryBytes}: ` +
          "shorten its payload or filters",
      );
    }
    this.#clock.tick();
    const deadlineMs = c.nowMs + timeoutMs;
    const open: OpenQuery = {
      message,
      listener,
      deadlineMs,
      acks: new Set(),
      responses: new Set(),
      expected,
      missing: new Set(expected),
    };
    this.#open.set(message.time, open);
    c.broadcast("queries", bytes);
    const close = () => {
      if (this.#open.get(message.time) === open) this.#open.delete(message.time);
    };
    return { message, handle: { time: message.time, deadlineMs, close } };
  }

  /** Handles an acknowledgement or response. */
  handleResponse(response: QueryResponseMessage): void {
    const { counters } = this.#c;
    const open = this.#open.get(response.time);
    if (open === undefined || open.message.id !== response.id) return void counters.strayReplies++;
    const { acks, responses, expected, missing, listener } = open;
    const isAck = (response.flags & queryFlag.ack) !== 0;
    const heard = isAck ? acks : responses;
    const { from } = response;
    if (heard.has(from) || heard.size >= expected.size + spareReplies) {
      return void counters.strayReplies++;
    }
    heard.add(from);
    counters.replies++;
    const wantsAck = (open.message.flags & queryFlag.ack) !== 0;
    if (responses.has(from) && (!wantsAck || acks.has(from))) missing.delete(from);
    if (isAck) listener.ack?.(from);
    else listener.response?.(from, response.payload);
    if (missing.size === 0 && this.#open.get(response.time) === open) this.#end(open);
  }

  /** Ends queries that have timed out. */
  timer(): void {
    for (const open of [...this.#open.values()]) {
      if (open.deadlineMs <= this.#c.nowMs) this.#end(open);
    }
  }

  #end(open: OpenQuery): void {
    this.#open.delete(open.message.time);
    open.listener.done?.({
      expected: open.expected.size,
      acks: open.acks.size,
      responses: open.responses.size,
    });
  }

  /** Returns the members that should respond, according to the local member list. */
  #expected(request: SerfQueryRequest): Set<string> {
    const nodes = request.nodes === undefined || request.nodes.length === 0
      ? undefined
      : new Set(request.nodes);
    const filters = Object.entries(request.tags ?? {}).map(([tag, expression]) => {
      try {
        return { tag, regexp: new Regexp(expression) };
      } catch (error) {
        const reason = textOf(error);
        throw new SerfError(
          "bad_filter",
          `the regular expression for tag "${tag}" is not accepted: ${reason}`,
        );
      }
    });
    const expected = new Set<string>();
    for (const { name, status, tags } of this.#members.all()) {
      if (status === "failed" || status === "left") continue;
      if (nodes !== undefined && !nodes.has(name)) continue;
      if (filters.every(({ tag, regexp }) => regexp.test(tags[tag] ?? ""))) expected.add(name);
    }
    return expected;
  }

  #filters(request: SerfQueryRequest): Uint8Array[] {
    const { writer } = this.#c;
    const filters: Uint8Array[] = [];
    if (request.nodes !== undefined && request.nodes.length > 0) {
      filters.push(encodeNodeFilter(writer, request.nodes));
    }
    for (const [tag, expression] of Object.entries(request.tags ?? {})) {
      filters.push(encodeTagFilter(writer, tag, expression));
    }
    return filters;
  }
}
