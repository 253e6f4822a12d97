/**
 * The calling side: from a function's arguments to a call on its way.
 *
 * Options are looked for in this order: of the call, of the client, of the
 * method's definition. A call made while serving another one inherits that
 * one's metadata (its own keys win), priority, and at most what is left of its
 * deadline and its retry budget (core/kit/call_context.ts).
 *
 * A client of a definition is a plain object with a function for each method. Whoever has no
 * definition calls by name.
 */
import type { Priority } from "@mycnet/protocols/frame";
import type { Principal } from "@mycnet/protocols/identity";
import { textOf } from "@mycnet/protocols/text";
import type {
  Balancer,
  CallOptions,
  Client,
  ErrorSchemas,
  MethodDescription,
  Methods,
  MiddlewareCall,
  NamedCallOptions,
  RouteExplanation,
  RouteOptions,
  ServiceDefinition,
} from "../../core/contracts/services.ts";
import { parseDuration } from "../../core/kernel/config.ts";
import { codeOf, type ErrorCode, errorCodes, partsOf } from "../../core/kernel/errors.ts";
import { didYouMean } from "../../core/kernel/nearest.ts";
import type { LiveList } from "../../core/kernel/plugin.ts";
import { adaptiveExponents, byCost } from "../shared/balancing.ts";
import { CallError } from "../../core/kit/failure.ts";
import { checkIdempotencyKey } from "../shared/keyed.ts";
import { validateOptions } from "../../core/kit/options.ts";
import { type Deadlines, defaultTimeoutMs } from "../../core/kit/time.ts";
import * as optionRules from "../../core/node/option_rules.ts";
import type { ProgramClientOptions, TakeOver } from "../../core/node/program.ts";
import { checkRelation } from "../shared/relation.ts";
import { type CallArguments, type CallPlan, type MethodTarget, takenOver } from "./attempts.ts";
import { type Ambient, ambientCall, makingCalls } from "../../core/kit/call_context.ts";
import { kindOf } from "../../core/kit/define_service.ts";
import type { Directory } from "./directory.ts";
import { type Failover, failoverOf } from "./failover.ts";
import { hedgedCall } from "./hedged_call.ts";
import { ItemQueue } from "./items.ts";
import { Passage, sourceOnDemand } from "../../core/kit/item_source.ts";
import type { MiddlewareChain } from "./middleware.ts";
import { StreamCall, UnaryCall } from "./outgoing_call.ts";
import { routingTarget } from "./ranking.ts";
import { RouteProbe } from "./route_probe.ts";
import type { RouteRules } from "./route_rules.ts";
import type { Routing } from "./routing.ts";
import { keyProblem, type SessionAddress } from "../../core/kit/session_call.ts";
import type { SessionCallParts } from "./outgoing_session_call.ts";
import { resumeAfterReload, Subscription, UnarySessionCall } from "./session_calls.ts";
import { namedSessionTarget, sessionTarget } from "./session_target.ts";
import { encodeInput, encodeMetadata } from "./wire.ts";
import { isRuntimeService } from "./runtime_services.ts";

type Items = AsyncIterable<unknown> | Iterable<unknown>;

/** The client of a service. Options are checked now, and a balancer's name at each call. */
export function makeClient<M extends Methods, E extends ErrorSchemas>(
  caller: Caller,
  definition: ServiceDefinition<M, E>,
  options?: ProgramClientOptions,
): Client<ServiceDefinition<M, E>> {
  makingCalls();
  const defaults = caller.defaults(options);
  const client: Record<string, unknown> = {};
  const { name: service, version } = definition;
  for (const [name, method] of Object.entries(definition.methods)) {
    const { idempotent = false, timeout } = method;
    const timeoutMs = timeout === undefined ? undefined : parseDuration(timeout);
    const kind = kindOf(method);
    const session = options?.keyed ? sessionTarget(definition, name) : undefined;
    const target = methodTarget(service, version, name, kind, idempotent, timeoutMs, session);
    const call = target.streaming
      ? (args: CallArguments) => caller.stream(target, defaults, args)
      : (args: CallArguments) => caller.unary(target, defaults, args);
    const keyed = target.streaming
      ? (args: CallArguments) => resumeAfterReload(args, call, defaults.takeOver)
      : call;
    client[name] = session !== undefined
      ? (input: unknown, options: CallOptions | undefined, session: SessionAddress) =>
        keyed({ input, options, session })
      : target.uploads
      ? (input: unknown, items: Items, options?: CallOptions) => call({ input, items, options })
      : (input: unknown, options?: CallOptions) => call({ input, options });
  }
  return client as unknown as Client<ServiceDefinition<M, E>>;
}

/** A method as calls are made to it. */
function methodTarget(
  service: string,
  version: number,
  method: string,
  kind: MethodDescription["kind"],
  idempotent: boolean,
  timeoutMs: number | undefined,
  session: MethodTarget["session"],
): MethodTarget {
  return {
    routing: routingTarget(service, version, method),
    leastVersion: version,
    ruled: undefined,
    rulesRevision: -1,
    service,
    method,
    route: `${service}/${method}`,
    isCounted: !isRuntimeService(service),
    kind,
    idempotent,
    streaming: kind === "stream" || kind === "duplex",
    uploads: kind === "upload" || kind === "duplex",
    timeoutMs,
    session,
    usual: undefined,
  };
}

/** Client options, checked. */
interface ClientDefaults {
  /** Whom a service's calls are chosen by now. */
  readonly balancer: (service: string) => Balancer;
  readonly timeoutMs: number | undefined;
  readonly attempts: number;
  readonly priority: Priority | undefined;
  readonly metadata: Readonly<Record<string, string>> | undefined;
  readonly failover: Failover;
  readonly takeOver: TakeOver | undefined;
  /** Set for calls by name, which validate their options before they look for the service. */
  readonly isValidated?: true;
}

/** What {@linkcode Caller} needs. */
interface CallerParts extends SessionCallParts {
  readonly chain: MiddlewareChain;
  readonly self: Principal;
  readonly balancers: LiveList<Balancer>;
  /** The balancers of clients that name none. */
  readonly rules: RouteRules;
}

const defaultAttempts = 3;
const mostAttempts = 256;
const noOptions: CallOptions = Object.freeze({});

/** Makes the calls of one node. */
export class Caller {
  readonly #parts: CallerParts;

  constructor(parts: CallerParts) {
    this.#parts = parts;
  }

  /** Checks client options. @throws {CallError} `invalid_argument` naming the option. */
  defaults(options: ProgramClientOptions = {}): ClientDefaults {
    const { balance, failover, timeout, attempts, priority, metadata, takeOver } = options;
    encodeMetadata(metadata, 0);
    return {
      balancer: typeof balance === "object" ? () => balance : this.#balancerNamed(balance),
      timeoutMs: timeout === undefined ? undefined : parseDuration(timeout, "timeout"),
      attempts: attemptsOf(attempts ?? defaultAttempts),
      priority,
      metadata,
      failover: failoverOf(failover),
      takeOver,
    };
  }

  /** The node to which a call would go now. */
  route(service: string, options: RouteOptions = {}): string | undefined {
    const hasRules = this.#parts.rules.table(service) !== undefined;
    return this.#probe(service, hasRules ? options : { ...options, method: undefined }).chosen;
  }

  /** Why a call would go where it goes. */
  explain(service: string, options: RouteOptions = {}): RouteExplanation {
    return this.#probe(service, options).explain();
  }

  #probe(service: string, options: RouteOptions): RouteProbe {
    const balancer = this.defaults({ balance: options.balance }).balancer(service);
    return new RouteProbe(this.#parts, service, balancer, options);
  }

  /** Calls a method with one answer. */
  unary(target: MethodTarget, defaults: ClientDefaults, args: CallArguments): Promise<unknown> {
    try {
      if (args.options !== undefined) this.#validate(defaults, args.options);
      if (this.#parts.chain.wraps(target.service)) {
        return this.#unaryThroughMiddleware(target, defaults, args);
      }
      const plan = this.#plan(target, defaults, args);
      return this.#begin(plan, args);
    } catch (error) {
      return Promise.reject(asCallError(error, target));
    }
  }

  /** Calls a method that answers with items. Nothing is sent before the first is asked for. */
  stream(
    target: MethodTarget,
    defaults: ClientDefaults,
    args: CallArguments,
  ): AsyncIterableIterator<unknown> {
    try {
      if (args.options !== undefined) this.#validate(defaults, args.options);
      if (this.#parts.chain.wraps(target.service)) {
        return this.#streamThroughMiddleware(target, defaults, args);
      }
      const plan = this.#plan(target, defaults, args);
      return this.#beginStream(plan, args);
    } catch (error) {
      const failed = new ItemQueue<unknown>({ consumed: () => {}, abandoned: () => {} });
      failed.fail(asCallError(error, target));
      return failed;
    }
  }

  /** @throws `invalid_argument` for a malformed or misspelled option of a call by name. */
  validateNamed(options: StreamOptions): void {
    validateOptions(this.#parts.host, "call", options, optionRules.namedCall);
  }

  #validate(defaults: ClientDefaults, options: CallOptions): void {
    // `inputs.map(client.method)` passes the index.
    if (defaults.isValidated || typeof options === "number") return;
    validateOptions(this.#parts.host, "call", options, optionRules.call);
  }

  #beginStream(plan: CallPlan, args: CallArguments): AsyncIterableIterator<unknown> {
    if (args.session !== undefined) return new Subscription(this.#parts, plan, args).items;
    return new StreamCall(this.#parts, plan, args, encodeInput(args.input)).items;
  }

  #begin(plan: CallPlan, args: CallArguments): Promise<unknown> {
    if (args.session !== undefined) return new UnarySessionCall(this.#parts, plan, args).result;
    const body = encodeInput(args.input);
    return plan.hedge === undefined
      ? new UnaryCall(this.#parts, plan, args, body).result
      : hedgedCall(this.#parts, plan, args, body);
  }

  async #unaryThroughMiddleware(
    target: MethodTarget,
    defaults: ClientDefaults,
    args: CallArguments,
  ): Promise<unknown> {
    const { chain, host } = this.#parts;
    const sinceMs = host.now();
    const ambient = ambientCall();
    const call = this.#middlewareCall(target, defaults, args, ambient);
    // Where the node reloads, what stands around the call is run again as well.
    const { takeOver, ...others } = defaults;
    try {
      return await chain.run(call, () => {
        const plan = this.#planOf(
          target,
          { ...others, takeOver: undefined },
          args,
          ambient,
          call.metadata,
        );
        return this.#begin(plan, args);
      });
    } catch (error) {
      const failure = asCallError(error, target);
      const again = takenOver({ takeOver, target }, args, failure, host.now() - sinceMs);
      if (again === undefined) throw failure;
      return await again;
    }
  }

  #streamThroughMiddleware(
    target: MethodTarget,
    defaults: ClientDefaults,
    args: CallArguments,
  ): AsyncIterableIterator<unknown> {
    const ambient = ambientCall();
    const call = this.#middlewareCall(target, defaults, args, ambient);
    const last = () => {
      const plan = this.#planOf(target, defaults, args, ambient, call.metadata);
      return this.#beginStream(plan, args);
    };
    const { chain } = this.#parts;
    const source = sourceOnDemand(() => chain.run(call, last) as Promise<AsyncIterable<unknown>>);
    const next = () =>
      source.next().catch((error) => {
        throw asCallError(error, target);
      });
    return new Passage({ next, close: source.close });
  }

  #middlewareCall(
    target: MethodTarget,
    defaults: ClientDefaults,
    { input, options = noOptions, session }: CallArguments,
    ambient: Ambient | undefined,
  ): MiddlewareCall {
    const { service, method, kind } = target;
    return {
      side: "client",
      service,
      method,
      kind,
      priority: options.priority ?? defaults.priority ?? ambient?.priority ?? "normal",
      affinity: options.affinity,
      fencingEpoch: options.fencingEpoch,
      metadata: { ...ambient?.metadata, ...defaults.metadata, ...options.metadata },
      caller: this.#parts.self,
      signal: options.signal,
      input,
      ...(session && { key: session.key }),
    };
  }

  /** Nearly all calls of a method are made alike: without options, and by nobody who is served. */
  #plan(target: MethodTarget, defaults: ClientDefaults, args: CallArguments): CallPlan {
    const ambient = ambientCall();
    if (args.options !== undefined || ambient !== undefined || target.uploads) {
      return this.#planOf(target, defaults, args, ambient);
    }
    const { usual } = target;
    if (usual !== undefined && usual.balancer === defaults.balancer(target.service)) return usual;
    return target.usual = this.#planOf(target, defaults, args, undefined);
  }

  #planOf(
    target: MethodTarget,
    defaults: ClientDefaults,
    { items, options = noOptions }: CallArguments,
    ambient: Ambient | undefined,
    metadata?: Readonly<Record<string, string>>,
  ): CallPlan {
    const { timeout, attempts, node, idempotencyKey, affinity, fencingEpoch } = options;
    const priority = options.priority ?? defaults.priority ?? ambient?.priority;
    checkRelation(options);
    if (target.session !== undefined) checkSessionOptions(options);
    const givenMs = timeout !== undefined
      ? parseDuration(timeout, "timeout")
      : defaults.timeoutMs ?? target.timeoutMs;
    const ownMs = givenMs ?? defaultTimeoutMs;
    if (target.uploads && typeof items !== "object") {
      throw invalid("the items to upload must be an iterable or an async iterable");
    }
    const plainMetadata = metadata ??
      merged(ambient?.metadata, defaults.metadata, options.metadata);
    return {
      target,
      timeoutMs: ambient === undefined ? ownMs : Math.min(ownMs, ambient.deadline()),
      patient: givenMs === undefined && target.streaming,
      signal: options.signal,
      priority,
      affinity,
      fencingEpoch,
      plainMetadata,
      metadata: encodeMetadata(
        plainMetadata,
        ambient === undefined ? 0 : ambient.depth + 1,
        target.isCounted ? ambient?.sessions : undefined,
      ),
      node,
      attempts: attempts === undefined ? defaults.attempts : attemptsOf(attempts),
      idempotencyKey: idempotencyKey === undefined ? undefined : keyOf(idempotencyKey, target),
      hedge: hedgeOf(options.hedge, target),
      balancer: defaults.balancer(target.service),
      // Nearly always the service is all there is to tell, and the target has that ready.
      selection: affinity === undefined && fencingEpoch === undefined &&
          (priority ?? "normal") === "normal"
        ? undefined
        : { subject: target.service, method: target.method, affinity, priority, fencingEpoch },
      ambient,
      waitMs: defaults.failover.waitMs,
      related: defaults.failover.graceful && affinity !== undefined
        ? `${target.service}\n${affinity}`
        : undefined,
      takeOver: defaults.takeOver,
    };
  }

  /**
   * Finds a balancer at each call, since plugins come and go, and the rules may change; while
   * nothing does, that is three comparisons. A default that does not run is no caller's mistake:
   * calls go by the rules of `adaptive` then, and health says so.
   */
  #balancerNamed(given: string | undefined): (service: string) => Balancer {
    const { balancers, rules, host } = this.#parts;
    const fallback = byCost("adaptive", () => adaptiveExponents, () => host.random());
    let known: unknown;
    let revision = -1;
    let asked: string | undefined;
    let found: Balancer | undefined;
    return (service) => {
      const entries = balancers.entries();
      if (entries !== known || rules.revision !== revision || service !== asked) {
        known = entries;
        revision = rules.revision;
        asked = service;
        const wanted = given ?? rules.balancer(service);
        found = entries.find((it) => it.plugin === wanted)?.value ??
          (given === undefined || wanted === "adaptive" ? fallback : undefined);
      }
      if (found !== undefined) return found;
      throw new CallError("not_found", `balance is ${noBalancer(given!, balancers)}`);
    };
  }
}

/** Says that a balancer does not run, and which do. */
export function noBalancer(name: string, balancers: LiveList<Balancer>): string {
  const names = balancers.entries().map((it) => it.plugin).join(", ") || "none";
  return `${JSON.stringify(name)}, but no such balancer is running: configure it under plugins; ` +
    `available: ${names}`;
}

type Metadata = Readonly<Record<string, string>> | undefined;

function merged(ambient: Metadata, client: Metadata, call: Metadata): Metadata {
  if (client === undefined && ambient === undefined) return call;
  if (call === undefined && client === undefined) return ambient;
  return { ...ambient, ...client, ...call };
}

function attemptsOf(attempts: number): number {
  if (Number.isInteger(attempts) && attempts >= 1 && attempts <= mostAttempts) return attempts;
  throw invalid(`attempts is ${attempts}; it must be an integer from 1 to ${mostAttempts}`);
}

/** The options that choose a server or limit retries, which a session's owner and deadline do. */
const routingOptions = ["node", "affinity", "fencingEpoch", "attempts", "hedge"] as const;

function checkSessionOptions(options: CallOptions): void {
  const given = routingOptions.find((it) => (options[it] ?? false) !== false);
  if (given === undefined) return;
  throw invalid(`${given} does not apply to a session, whose calls go to the key's owner; omit it`);
}

function keyOf(key: string, { route, kind }: MethodTarget): string {
  if (kind !== "unary") {
    throw invalid(
      `${route} is of kind ${kind}; idempotencyKey is supported only for unary methods`,
    );
  }
  checkIdempotencyKey(key);
  return key;
}

function hedgeOf(
  hedge: CallOptions["hedge"],
  { route, kind, idempotent }: MethodTarget,
): CallPlan["hedge"] {
  if (hedge === undefined || hedge === false) return undefined;
  if (!idempotent || kind !== "unary") {
    throw invalid(
      `${route} cannot be hedged: hedge requires an idempotent unary method`,
    );
  }
  return hedge === true ? "usual" : parseDuration(hedge, "hedge");
}

function invalid(message: string): CallError {
  return new CallError("invalid_argument", message);
}

/** What a caller sees of an error that arose on its own side. */
function asCallError(error: unknown, target: MethodTarget): CallError {
  const { name, method: called, details } = partsOf(error, "name", "method", "details");
  if (name === "CallError" && called !== undefined) return error as CallError;
  const { service, method, route } = target;
  const code = name === "CallError" || name === "MycnetError" ? codeOf(error) : undefined;
  return new CallError((code ?? "internal") as ErrorCode, `${route}: ${textOf(error)}`, {
    service,
    method,
    cause: error,
    details,
  });
}

/** Options of a call by name. */
export type NamedOptions = NamedCallOptions;

/** Options of a stream by name. */
export type StreamOptions = NamedOptions & Pick<CallArguments, "accepted" | "subscribed">;

/** What {@linkcode CallsByName} needs. */
interface ByNameParts {
  readonly caller: Caller;
  readonly directory: Directory;
  readonly routing: Routing;
  readonly deadlines: Deadlines;
}

/** A call by name whose method has been found. */
interface NamedCall {
  readonly target: MethodTarget;
  readonly args: CallArguments;
}

/** Targets that are remembered with their routes. */
const maxTargets = 1024;

/**
 * Calls by name: for those who have no definition, such as the command line and
 * the HTTP gateway. The directory says which kind a method is and whether it
 * may be repeated; the serving node checks the input as it does everybody's.
 */
export class CallsByName {
  readonly #parts: ByNameParts;
  readonly #defaults: ClientDefaults;
  readonly #targets = new Map<string, MethodTarget>();
  /** What the directory said at `#revision`: a search reads the records of all nodes. */
  readonly #found = new Map<string, MethodTarget>();
  #revision = -1;

  constructor(parts: ByNameParts) {
    this.#parts = parts;
    this.#defaults = { ...parts.caller.defaults(), isValidated: true };
  }

  /** See {@linkcode Services.call}. */
  call(
    service: string,
    method: string,
    input: unknown,
    options: NamedOptions = {},
  ): Promise<unknown> {
    const send = ({ target, args }: NamedCall) =>
      this.#parts.caller.unary(target, this.#defaults, args);
    try {
      const call = this.#prepare(service, method, input, options, false);
      return call instanceof Promise ? call.then(send) : send(call);
    } catch (error) {
      return Promise.reject(error);
    }
  }

  /** See {@linkcode Services.stream}. */
  stream(
    service: string,
    method: string,
    input: unknown,
    options: StreamOptions = {},
  ): AsyncIterableIterator<unknown> {
    const { accepted, subscribed, ...others } = options;
    return new Passage(sourceOnDemand(async () => {
      const { target, args } = await this.#prepare(service, method, input, others, true);
      return this.#parts.caller.stream(target, this.#defaults, { ...args, accepted, subscribed });
    }));
  }

  #prepare(
    service: string,
    method: string,
    input: unknown,
    given: NamedOptions,
    streaming: boolean,
  ): NamedCall | Promise<NamedCall> {
    makingCalls();
    try {
      this.#parts.caller.validateNamed(given);
    } catch (error) {
      throw failure("invalid_argument", `${service}/${method}: ${textOf(error)}`, service, method);
    }
    const options = { ...given }; // The caller may change its object while the call waits.
    const target = this.#find(service, method, options);
    if (target !== undefined) return this.#bind(target, input, options, streaming);
    return this.#awaitService(service, method, options)
      .then((target) => this.#bind(target, input, options, streaming));
  }

  /** Checks that the arguments suit the kind of method. */
  #bind(
    target: MethodTarget,
    input: unknown,
    options: NamedOptions,
    streaming: boolean,
  ): NamedCall {
    const { upload, key, headers } = options;
    const { service, method, route, kind, uploads } = target;
    if (target.streaming !== streaming) {
      const hint = streaming ? "a single response; use call" : "a stream; use stream";
      throw failure("invalid_argument", `${route} returns ${hint}`, service, method);
    }
    if (uploads !== (upload !== undefined)) {
      const hint = uploads
        ? "expects items: pass them as upload"
        : "does not accept uploaded items";
      throw failure("invalid_argument", `${route} is of kind ${kind} and ${hint}`, service, method);
    }
    if (target.session === undefined && (key ?? undefined) === undefined) {
      return { target, args: { input, items: upload, options, headers } };
    }
    const problem = target.session === undefined
      ? `${service} is a service, not a session type; omit the key`
      : key === undefined
      ? `${service} is a session type, so a call needs a key`
      : keyProblem(key);
    if (problem === undefined) return { target, args: { input, options, session: { key: key! } } };
    throw failure("invalid_argument", `${route}: ${problem}`, service, method);
  }

  /** The method, or undefined while nobody serves the service. Throws `not_found` when those who do have no such method. */
  #find(service: string, method: string, options: NamedOptions): MethodTarget | undefined {
    const { node, version = 1, preferredVersion = 1 } = options;
    if (node !== undefined) return this.#search(service, method, options);
    const { revision } = this.#parts.directory;
    if (revision !== this.#revision || this.#found.size >= maxTargets) this.#found.clear();
    this.#revision = revision;
    const key = `${service}/${method}/${version}/${preferredVersion}`;
    const target = this.#found.get(key) ?? this.#search(service, method, options);
    if (target !== undefined) this.#found.set(key, target);
    return target;
  }

  #search(
    service: string,
    method: string,
    { node, version: least = 1, preferredVersion = 1 }: NamedOptions,
  ): MethodTarget | undefined {
    const offers = this.#parts.directory.records()
      .filter((record) => node === undefined || record.node === node)
      .flatMap((record) => record.services.filter((it) => it.name === service));
    if (offers.length === 0) return undefined;
    const able = offers.flatMap((offer) => {
      const description = offer.methods.find((it) => it.name === method);
      return description === undefined ? [] : [{ version: offer.version, description }];
    });
    if (able.length === 0) {
      const names = new Set(offers.flatMap((it) => it.methods.map(({ name }) => name)));
      const message = `${service} has no method ${method}; it has ${[...names].join(", ")}`;
      throw failure("not_found", message, service, method);
    }
    const versions = able.map((it) => it.version);
    const highest = Math.max(...versions);
    const version = Math.max(least, Math.min(preferredVersion, highest), Math.min(...versions));
    const { kind, timeoutMs } = able[versions.indexOf(highest)].description;
    // Somebody's older version may not be: only what holds everywhere holds.
    const idempotent = able.every((it) => it.description.idempotent);
    if (offers.some((it) => it.session)) {
      const session = namedSessionTarget(able, version, least);
      return methodTarget(service, version, method, kind, idempotent, timeoutMs, session);
    }
    return this.#target(service, method, version, least, kind, idempotent, timeoutMs);
  }

  #target(
    service: string,
    method: string,
    version: number,
    leastVersion: number,
    kind: MethodDescription["kind"],
    idempotent: boolean,
    timeoutMs: number | undefined,
  ): MethodTarget {
    const route = `${service}/${method}/${version}/${leastVersion}`;
    const known = this.#targets.get(route);
    if (known?.kind === kind && known.timeoutMs === timeoutMs && known.idempotent === idempotent) {
      return known;
    }
    if (this.#targets.size >= maxTargets) this.#targets.clear();
    const target = {
      ...methodTarget(service, version, method, kind, idempotent, timeoutMs, undefined),
      leastVersion,
    };
    this.#targets.set(route, target);
    return target;
  }

  #awaitService(
    service: string,
    method: string,
    options: NamedOptions,
  ): Promise<MethodTarget> {
    const { timeout = defaultTimeoutMs, signal, node } = options;
    const { routing, deadlines } = this.#parts;
    return new Promise((resolve, reject) => {
      const fail = (
        code: "unavailable" | "aborted" | "overloaded",
        message: string,
        remedy?: string,
      ) => {
        finish();
        reject(failure(code, `${service}/${method}: ${message}`, service, method, remedy));
      };
      const look = () => {
        try {
          const target = this.#find(service, method, options);
          if (target === undefined) return;
          finish();
          resolve(target);
        } catch (error) {
          finish();
          reject(error);
        }
      };
      const aborted = () => fail("aborted", "aborted by the caller's signal");
      const deadline = deadlines.add(parseDuration(timeout, "timeout"), () => {
        routing.foundNoServer(service);
        const nodes = this.#parts.directory.nodes();
        if (node !== undefined && !nodes.includes(node)) {
          const message = `unknown node "${node}"${didYouMean(node, nodes)}`;
          return fail("unavailable", message, errorCodes.unknown_peer);
        }
        const known = this.#parts.directory.services().map((it) => it.service.name);
        const where = node === undefined ? "" : ` on ${node}`;
        const names = known.slice(0, 20).join(", ") || "none";
        fail("unavailable", `no node serves ${service}${where}; known services: ${names}`);
      });
      const finish = () => {
        deadline.cancel();
        routing.stopWaiting(look);
        signal?.removeEventListener("abort", aborted);
      };
      if (signal?.aborted) return aborted();
      signal?.addEventListener("abort", aborted, { once: true });
      if (!routing.wait(service, look)) {
        routing.foundNoServer(service);
        fail("overloaded", "too many calls are already waiting for a server of this service");
      }
    });
  }
}

function failure(
  code: "invalid_argument" | "not_found" | "unavailable" | "aborted" | "overloaded",
  message: string,
  service: string,
  method: string,
  remedy?: string,
): CallError {
  return new CallError(code, message, { service, method, remedy });
}

/** How long, and until whose signal. */
export interface AppearanceOptions {
  /** In milliseconds. */
  readonly timeoutMs: number;
  readonly signal?: AbortSignal;
}

/**
 * Waits until `serves` is true, which is asked again at every change of the directory.
 * @returns false at the end of the time, when the signal aborts, or at once when too many wait for this
 * service already.
 */
export function appears(
  service: string,
  serves: () => boolean,
  { routing, deadlines }: { readonly routing: Routing; readonly deadlines: Deadlines },
  { timeoutMs, signal }: AppearanceOptions,
): Promise<boolean> {
  if (serves()) return Promise.resolve(true);
  if (timeoutMs <= 0 || signal?.aborted) return Promise.resolve(false);
  return new Promise((resolve) => {
    const finish = (found: boolean) => {
      deadline.cancel();
      routing.stopWaiting(look);
      signal?.removeEventListener("abort", gaveUp);
      resolve(found);
    };
    const look = () => {
      if (serves()) finish(true);
    };
    const gaveUp = () => finish(false);
    const deadline = deadlines.add(timeoutMs, gaveUp);
    signal?.addEventListener("abort", gaveUp, { once: true });
    if (!routing.wait(service, look)) finish(false);
  });
}
