/**
 * The serving side: which methods this node serves, and who may still enter.
 *
 * A call is refused at the door, before anything is decoded, when nobody serves
 * the method, or when the caller has as many under way as it may. Such refusals say
 * `mayHaveRun: false`, so that the caller can go elsewhere. Who is let in while there is much to do
 * waits for its turn (backlog.ts). A service leaves
 * once nobody chooses it any more (service_node.ts sees to that): it goes on taking
 * calls, which were on their way, until none is under way, and then takes no
 * more. Endless streams end at their next pause, so that subscribers can move to another node.
 * When its time is over before that, what is still running is told to
 * stop and its callers get an answer.
 */
import { type Rate, RateLimiter } from "@mycnet/protocols/balancing";
import type { MessageFields, Priority } from "@mycnet/protocols/frame";
import type { Principal } from "@mycnet/protocols/identity";
import { type AllowedCaller, callRefusal } from "@mycnet/protocols/policy";
import type { Policy } from "../../core/contracts/identity.ts";
import type { IncomingHandlers, MessageHandler, PeerLink } from "../../core/contracts/peers.ts";
import type {
  MethodStatistics,
  ServeOptions,
  ServiceDefinition,
} from "../../core/contracts/services.ts";
import { type ErrorCode, MycnetError } from "../../core/kernel/errors.ts";
import type { Host } from "../../core/kernel/host.ts";
import { Bag } from "../shared/bag.ts";
import { encodeFailure } from "../../core/kit/failure.ts";
import type { KeyedRequests, ResultLimits } from "../shared/keyed.ts";
import { Shares } from "../../core/kit/shares.ts";
import type { Deadlines, TurnClock } from "../../core/kit/time.ts";
import type { Tracing } from "../shared/tracing.ts";
import { ownOf } from "../../core/kit/slab.ts";
import { mayBeLate } from "../shared/late_request.ts";
import { Backlog } from "./backlog.ts";
import { serveWithin } from "../../core/kit/call_context.ts";
import { isSessionType, kindOf } from "../../core/kit/define_service.ts";
import { MethodMeter } from "./meter.ts";
import type { MiddlewareChain } from "./middleware.ts";
import { ServedCall, type ServedCallOwner, type ServerExchange } from "./served_call.ts";
import type { ServedMethod } from "./served_method.ts";
import { decodeMetadata, noMetadata } from "./wire.ts";
import { isRuntimeService } from "./runtime_services.ts";
import { LoadMeter } from "./load_meter.ts";
import { enterKeyed } from "./keyed_call.ts";

/**
 * Inputs of one caller that may be in their handlers at once, in bytes, and half of those of all
 * callers. A link has the same bound for what it waits for; but a call that was given up keeps its input
 * until its handler has finished, and so may many, over many links.
 */
const maxInputBytes = 256 * 1024 * 1024;
/** Inputs up to this size are not counted: the number of calls bounds them. */
const smallBytes = 4096;

/** The bounds of a server. */
interface ServerLimits {
  /** Handlers running at once for one caller; for all together twice as many. */
  readonly maxConcurrentCalls: number;
  /** How deep a call may be nested in others. */
  readonly maxDepth: number;
  /** Idempotency keys that are remembered with what came of them. */
  readonly results: ResultLimits;
  /** How often each caller may call a service, where that is not for its program to say. */
  readonly rates: ReadonlyMap<string, Rate>;
}

/** What a server has done since it started. */
interface ServerCounts {
  /** Calls whose handler finished without failing. */
  served: number;
  /** Calls that failed, or whose caller left. */
  failed: number;
  /** Calls that were not let in. */
  refused: number;
}

/** One service that is being served. */
class Service {
  readonly definition: ServiceDefinition;
  readonly calls = new Bag<ServedCall>();
  /** Who may call it, as its program says. */
  readonly allow: readonly AllowedCaller[] | undefined;
  /** How often each caller may call it, as its program says. */
  readonly rate: Rate | undefined;
  /** The same by the limits that held when it was last called, which have the last word. */
  limiter: RateLimiter | undefined;
  limits: ServerLimits | undefined;
  /** The same by the policy of this revision, which has the last word. */
  allowed: readonly AllowedCaller[] | undefined;
  revision = -1;
  leaving = false;
  /** False until its check has passed once. */
  ready: boolean;

  constructor(definition: ServiceDefinition, { allow, rate, check }: ServeOptions) {
    this.ready = check === undefined;
    this.definition = definition;
    this.allow = allow;
    this.rate = rate;
  }
}

interface Route extends ServedMethod {
  readonly owner: Service;
  readonly meter: MethodMeter;
}

/** What {@linkcode ServiceServer} needs. */
interface ServerParts {
  readonly host: Host;
  readonly clock: TurnClock;
  readonly deadlines: Deadlines;
  readonly chain: MiddlewareChain;
  /** Read at each call, so that it may be changed while the node runs. */
  readonly limits: () => ServerLimits;
  /** Idempotency keys, of earlier servers too. */
  readonly keys: KeyedRequests;
  readonly tracing: Tracing;
  readonly policy: Policy;
  /** The id of this node. */
  readonly self: string;
}

const notReady = "the service has not passed its health check on this node yet";

/** An exchange that brings a call. */
type IncomingCall = ServerExchange & {
  readonly link: Pick<PeerLink, "peer" | "tags" | "full" | "writable" | "catchingUp">;
};

/** The server side of services: registers methods, and admits or rejects incoming calls. */
export class ServiceServer implements ServedCallOwner, MessageHandler, Disposable {
  readonly host: Host;
  readonly clock: TurnClock;
  readonly deadlines: Deadlines;
  readonly chain: MiddlewareChain;
  readonly counts: ServerCounts = { served: 0, failed: 0, refused: 0 };
  readonly #limits: () => ServerLimits;
  readonly #keyed: KeyedRequests;
  readonly #tracing: Tracing;
  readonly #load: LoadMeter;
  readonly #backlog: Backlog;
  readonly #policy: Policy;
  readonly #self: string;
  readonly #services = new Map<string, Service>();
  /** By `service/method`. */
  readonly #routes = new Map<string, Route>();
  /** Handlers running, by the node that called. */
  readonly #places: Shares;
  /** Bytes of their inputs. */
  readonly #inputs = new Shares(2 * maxInputBytes);
  /** Who waits for a service that leaves to have no call any more. */
  readonly #draining = new Set<() => void>();

  constructor(parts: ServerParts) {
    const { host, clock, deadlines, chain, limits, keys, tracing } = parts;
    this.#policy = parts.policy;
    this.#self = parts.self;
    this.host = host;
    this.clock = clock;
    this.deadlines = deadlines;
    this.chain = chain;
    this.#limits = limits;
    this.#places = new Shares(() => 2 * limits().maxConcurrentCalls);
    this.#keyed = keys;
    keys.limits = () => limits().results;
    this.#tracing = tracing;
    this.#load = new LoadMeter(host);
    const begin = (call: ServedCall, body: Uint8Array) => this.#begin(call, body);
    this.#backlog = new Backlog({ host, clock, deadlines, begin });
  }

  /** Idempotency keys that are remembered. */
  get keys(): number {
    return this.#keyed.size;
  }

  /** Handlers running now. */
  get active(): number {
    return this.#places.total;
  }

  /** The same without the calls of the runtime's own services. */
  get activeUserCalls(): number {
    let calls = this.active;
    for (const [name, service] of this.#services) {
      if (isRuntimeService(name)) calls -= service.calls.size;
    }
    return calls;
  }

  /** Calls that wait for this process to have time. */
  get waiting(): number {
    return this.#backlog.size;
  }

  /** How busy this process is, as answers say it; undefined while it is idle. */
  get loadHint(): number | undefined {
    return this.#load.read(this.clock.now());
  }

  /** What was counted of each method. */
  figures(): MethodStatistics[] {
    const nowMs = this.host.now();
    return Array.from(this.#routes.values(), ({ service, name, meter }) => ({
      service: service.name,
      method: name,
      ...meter.read(nowMs),
    }));
  }

  /**
   * Starts to serve.
   * @throws {MycnetError} `duplicate_handler` when this node serves that name already,
   * `invalid_argument` naming the method that has no handler, or for a rate that is none.
   */
  add(
    definition: ServiceDefinition,
    handlers: Readonly<Record<string, unknown>>,
    options: ServeOptions = {},
  ): void {
    const { name } = definition;
    if (this.#services.has(name)) {
      throw new MycnetError("duplicate_handler", `this node already serves ${name}`);
    }
    const { perSecond = 1, burst = 1 } = options.rate ?? {};
    if (!(perSecond > 0 && burst >= 1)) {
      const message =
        `rate.perSecond of ${name} is ${perSecond} and rate.burst is ${burst}; perSecond must ` +
        "be above 0 and burst at least 1";
      throw new MycnetError("invalid_argument", message);
    }
    const service = new Service(definition, options);
    const routes = Object.entries(definition.methods).map(([method, declared]): Route => {
      const handler = handlers[method];
      if (typeof handler !== "function") {
        throw new MycnetError(
          "invalid_argument",
          `handlers.${method} of ${name} is ${typeof handler}; every method needs a handler ` +
            "function",
        );
      }
      return {
        owner: service,
        meter: new MethodMeter(),
        service: definition,
        name: method,
        definition: declared,
        streaming: declared.stream !== undefined,
        uploads: declared.upload !== undefined,
        kind: kindOf(declared),
        isSession: isSessionType(definition),
        lasting: declared.stream !== undefined || declared.upload !== undefined ||
          isAsyncFunction(handler),
        handler: handler.bind(handlers),
      };
    });
    this.#services.set(name, service);
    for (const route of routes) this.#routes.set(`${name}/${route.name}`, route);
  }

  /** Admits calls to a service whose check has passed for the first time. */
  markReady(name: string): void {
    const service = this.#services.get(name);
    if (service !== undefined) service.ready = true;
  }

  /**
   * Serves until no call is under way, at most `drainMs`, then ends what is; the name is free
   * afterwards. Services that leave at the same time go together, since one may need another.
   */
  async drain(name: string, drainMs: number): Promise<void> {
    const service = this.#services.get(name);
    if (service === undefined) return;
    let late = drainMs <= 0;
    let look = () => {};
    const wake = () => look();
    using _deadline = this.deadlines.add(drainMs, () => {
      late = true;
      look();
    });
    service.leaving = true;
    for (const call of service.calls) call.leave();
    this.#draining.add(wake);
    // Another call may have come in between the end of the last and this turn.
    while (!late && this.#services.values().some((it) => it.leaving && it.calls.size > 0)) {
      await new Promise<void>((resolve) => look = resolve);
    }
    this.#draining.delete(wake);
    for (const call of service.calls) call.shutDown();
    this.#services.delete(name);
    for (const method of Object.keys(service.definition.methods)) {
      this.#routes.delete(`${name}/${method}`);
    }
  }

  /** To be told at the end of each turn in which the clock was read. */
  turnOver(): void {
    this.#backlog.turnOver();
  }

  [Symbol.dispose](): void {
    this.#backlog[Symbol.dispose]();
  }

  /** A call arrives. The body is valid during this call only. Never throws. */
  request(
    exchange: IncomingCall,
    fields: MessageFields,
    body: Uint8Array,
    upload: boolean,
  ): IncomingHandlers | undefined {
    const route = this.#routes.get(fields.route ?? "");
    if (route === undefined) return this.#refuseUnknown(exchange, fields.route);
    const caller = exchange.link.peer;
    const denied = this.#denied(route.owner, exchange.link);
    if (denied !== undefined) return this.#refuse(route, exchange, "permission_denied", denied);
    if (!route.owner.ready) return this.#refuse(route, exchange, "unavailable", notReady);
    const { id } = caller;
    const waitMs = this.#waitMs(route.owner, caller, fields);
    if (waitMs > 0) return this.#refuseForNow(route, exchange, waitMs);
    const bytes = body.length;
    const full = this.#enter(id, bytes, fields.priority);
    if (full !== undefined) return this.#refuse(route, exchange, "overloaded", full);
    if (upload !== route.uploads) {
      const message = upload
        ? `${fields.route} does not accept uploaded items`
        : `${fields.route} expects uploaded items`;
      return this.#turnAway(id, bytes, route, exchange, "invalid_argument", message);
    }
    let metadata = noMetadata;
    let depth = 0;
    let sessions: readonly string[] | undefined;
    if (fields.metadata !== undefined) {
      const decoded = decodeMetadata(fields.metadata);
      if (decoded === undefined) {
        const message = "the metadata is not a map of strings";
        return this.#turnAway(id, bytes, route, exchange, "invalid_argument", message);
      }
      metadata = decoded.metadata;
      depth = decoded.depth;
      sessions = decoded.sessions;
      const { maxDepth } = this.#limits();
      if (depth > maxDepth) {
        const message = `${fields.route} is nested ${depth} calls deep; the limit is ${maxDepth}`;
        return this.#turnAway(id, bytes, route, exchange, "too_deep", message);
      }
    }
    const { idempotencyKey: key } = fields;
    const keyed = key === undefined || route.isSession
      ? undefined
      : enterKeyed(this.#keyed, route, id, key, exchange, body);
    if (keyed !== undefined && "code" in keyed) {
      const { code, message, mayHaveRun } = keyed;
      return this.#turnAway(id, bytes, route, exchange, code, message, mayHaveRun);
    }
    const method = keyed?.method ?? route;
    const way = keyed ?? exchange;
    const call = new ServedCall(this, method, way, caller, fields, metadata, depth, bytes);
    call.sessions = sessions;
    const { owner } = route;
    owner.calls.add(call);
    const times = route.meter.enter(this.clock.now());
    if (times > 0 && route.kind === "unary") call.timing = { sinceMs: this.host.now(), times };
    if (owner.leaving) call.leave();
    const { catchingUp } = exchange.link;
    if (catchingUp && mayBeLate(catchingUp, call.deadline())) {
      this.#admitAfter(catchingUp.done, call, ownOf(body));
    } else this.#admit(call, body);
    if (call.over) return undefined;
    return keyed === undefined ? call : keyed.handlers(call);
  }

  #admit(call: ServedCall, body: Uint8Array): void {
    if (this.#backlog.admits(call)) this.#begin(call, body);
    else this.#backlog.add(call, body);
  }

  /** A call that a partition held up must not start if its cancellation follows it. */
  #admitAfter(caughtUp: Promise<void>, call: ServedCall, body: Uint8Array): void {
    void caughtUp.then(() => {
      if (call.over) return;
      if (call.deadline() > 0) this.#admit(call, body);
      else call.closed({ code: "deadline_exceeded", message: "" });
    });
  }

  #begin(call: ServedCall, body: Uint8Array): void {
    const { method, trace, caller } = call;
    const tracing = this.#tracing;
    const lasting = method.lasting || this.chain.wraps(method.service.name);
    if (tracing.idle(trace)) return serveWithin(call, (it) => it.run(body), lasting);
    const work = { service: method.service.name, method: method.name, peer: caller.id };
    call.span = tracing.begin({ kind: "server", ...work }, trace);
    tracing.run(call.span, trace, () => serveWithin(call, (it) => it.run(body), lasting));
  }

  released(call: ServedCall, code: string | undefined): void {
    const { owner, meter } = call.method as Route;
    const { timing } = call;
    meter.leave(code);
    if (timing !== undefined) meter.time(timing.sinceMs, this.host.now(), timing.times);
    this.#leave(call.caller.id, call.bytes);
    call.waiting?.[Symbol.dispose]();
    if (!isRuntimeService(owner.definition.name)) {
      if (!call.begun) this.counts.refused++;
      else if (code !== undefined) this.counts.failed++;
      else this.counts.served++;
    }
    owner.calls.delete(call);
    if (owner.leaving && owner.calls.size === 0) { for (const wake of this.#draining) wake(); }
  }

  /** Why whoever is at the other end of a link may not call a service; undefined: it may. */
  #denied(service: Service, link: IncomingCall["link"]): string | undefined {
    const { definition: { name }, revision, allow } = service;
    const policy = this.#policy;
    if (revision !== policy.revision) {
      service.revision = policy.revision;
      service.allowed = policy.callers(name) ?? allow;
    }
    const { peer: caller } = link;
    if (service.allowed === undefined || caller.id === this.#self) return undefined;
    const reason = callRefusal(service.allowed, caller, link.tags ?? {}, name);
    if (reason !== undefined) policy.refused(caller, "call", name, reason);
    return reason;
  }

  /** How long a caller has to wait before it may call a service again, in ms. */
  #waitMs(service: Service, caller: Principal, fields: MessageFields): number {
    const limits = this.#limits();
    if (service.limits !== limits) {
      service.limits = limits;
      const rate = limits.rates.get(service.definition.name) ?? service.rate;
      if (rate !== service.limiter?.rate) service.limiter = rate && new RateLimiter(rate);
    }
    return service.limiter?.take(rateKey(caller, fields), this.clock.now()) ?? 0;
  }

  /** Takes the place of one more call. Says why there is none. */
  #enter(id: string, bytes: number, priority: Priority = "normal"): string | undefined {
    const placed = this.#places.take(id) ||
      (this.#backlog.makeRoom(id, priority) && this.#places.take(id));
    if (!placed) {
      return `node "${id}" already has ${this.#places.of(id)} calls in flight on this node ` +
        `(services.maxConcurrentCalls is ${this.#limits().maxConcurrentCalls}); make fewer ` +
        "concurrent calls, or add servers";
    }
    if (bytes <= smallBytes || this.#inputs.take(id, bytes)) return undefined;
    this.#places.give(id);
    return `the inputs of in-flight calls from node "${id}" already use ${this.#inputs.of(id)} ` +
      "bytes on this node; make fewer concurrent calls";
  }

  #leave(id: string, bytes: number): void {
    this.#places.give(id);
    if (bytes > smallBytes) this.#inputs.give(id, bytes);
  }

  /** Refuses a call that had a place. */
  #turnAway(
    id: string,
    bytes: number,
    ...refusal: [Route, ServerExchange, ErrorCode, string, boolean?]
  ): undefined {
    this.#leave(id, bytes);
    this.#refuse(...refusal);
  }

  #refuseUnknown(exchange: ServerExchange, route: string | undefined): undefined {
    const [name, method] = (route ?? "").split("/");
    const service = this.#services.get(name);
    if (!isRuntimeService(name)) this.counts.refused++;
    if (service === undefined) {
      return this.#refuse(undefined, exchange, "unavailable", `this node does not serve ${name}`);
    }
    const { version, methods } = service.definition;
    const known = Object.keys(methods).join(", ");
    exchange.fail(encodeFailure({
      code: "not_found",
      message: `${name} (version ${version}) has no method ${method}; it has ${known}`,
      mayHaveRun: false,
      details: { reason: "unknown_method" },
    }));
  }

  #refuseForNow({ owner, meter }: Route, exchange: ServerExchange, waitMs: number): undefined {
    const { definition: { name }, limiter } = owner;
    meter.fail("rate_limited");
    const retryAfterMs = Math.ceil(waitMs);
    this.counts.refused++;
    exchange.fail(encodeFailure({
      code: "rate_limited",
      message:
        `${name} is limited to ${limiter!.rate.perSecond} calls per second per caller on this ` +
        `node; retry in ${retryAfterMs} ms`,
      mayHaveRun: false,
      details: { retryAfterMs },
    }));
  }

  #refuse(
    route: Route | undefined,
    exchange: ServerExchange,
    code: ErrorCode,
    message: string,
    mayHaveRun = false,
  ): undefined {
    if (route && !isRuntimeService(route.owner.definition.name)) this.counts.refused++;
    route?.meter.fail(code);
    exchange.fail(encodeFailure({ code, message, mayHaveRun }));
  }
}

/**
 * Whose rate a call counts against: the gateway client that it names, or else the calling node. A
 * hyphae is not trusted to name one, and a nested call only inherits the name.
 */
function rateKey({ id, type }: Principal, { metadata }: MessageFields): string {
  const decoded = type === "hyphae" || metadata === undefined
    ? undefined
    : decodeMetadata(metadata);
  const client = decoded?.depth === 0 ? decoded.metadata.client : undefined;
  return client === undefined ? id : `client ${client.slice(0, 512)}`;
}

/** True for functions that are sure to go on after they have returned. */
function isAsyncFunction(handler: unknown): boolean {
  return Object.prototype.toString.call(handler) !== "[object Function]";
}
