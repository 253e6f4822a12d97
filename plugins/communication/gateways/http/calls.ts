/**
 * Service calls over HTTP, shared by both gateways.
 *
 * - `GET /services` lists the services.
 * - `GET /services/{name}` returns a service's methods with their JSON Schemas.
 * - `POST /services/{name}/{method}` makes a call, with JSON input and output.
 * - `POST /services/{name}/{method}?key={key}` calls a session (sessions.ts).
 *
 * The gateway identifies the caller and what it may see. Anything else appears not to exist, also
 * in lists and hints. A call is routed like one made in TypeScript. The directory gives the
 * method's kind, and a call to a service without servers waits briefly for one.
 *
 * A single response is JSON. A response stream is sent item by item (response_stream.ts), because an
 * array would have to be buffered whole. An upload is newline-delimited JSON of any length, with
 * the input on the first line. Bytes may go either way as a raw body (call_input.ts, download.ts). Values that JSON lacks are wrapped
 * (plugins/shared/http/json_values.ts), and options are headers (call_options.ts). Failures are
 * problem documents, which say whether the call may have run. The `traceparent` header makes the
 * call part of a trace.
 *
 * A disconnect cancels the call, unless it has an idempotency key with which the client may fetch
 * the result later. A stopping gateway waits for in-flight calls (in_flight.ts).
 */
import { isUndecided } from "../../../shared/calls/recheck.ts";
import { isCommitUnknown } from "../../../shared/calls/unknown_outcome.ts";
import {
  json,
  notAllowed,
  type Problem,
  problemOf,
  problemResponse,
} from "../../../shared/http/problem.ts";
import {
  CallError,
  didYouMean,
  errorCodes,
  errorFields,
  type GatewayClient,
  hasByteItems,
  type Host,
  type MethodDescription,
  MycnetError,
  partsOf,
  publishedService,
  RateLimitedLogger,
  requestIdKey,
  type ServiceDescription,
  type ServiceListing,
  type Services,
  statedReason,
  unknownServiceRemedy,
  withoutCallContext,
} from "../../../../core/mod.ts";
import { carryOutsideTrace } from "../../../shared/calls/tracing.ts";
import { type Encoding, toJsonValue } from "../../../shared/http/json_values.ts";
import {
  closedNameError,
  type Publication,
  requiresAuthorize,
} from "../../../shared/calls/closed_names.ts";
import { publishQueueRemedy } from "../../../shared/shards/unpublished_queues.ts";
import { CallHeaders, type MutableOptions, type OptionHeaders } from "./call_options.ts";
import { type MethodRoute, Routes } from "./routes.ts";
import { Catalog, type PublishedMethod } from "./catalog.ts";
import { readInput, shortBytes } from "./call_input.ts";
import { download, minUnreadLimitMs } from "./download.ts";
import { leaseHeader, Leases, type LeaseTerms, leaseTerms } from "./leases.ts";
import { isRecordWatch, openRecordWatch, withRecordWatch } from "./record_watch.ts";
import { checkTransport, httpMethodsOf, wantsFile } from "./transport_check.ts";
import { uploadRefusal } from "./upload_headers.ts";
import { keepAuthenticated } from "./reauthentication.ts";
import { Feeds } from "./feeds.ts";
import { openServiceStream, ResponseStream, type StreamRequest } from "./response_stream.ts";
import type { StreamItems } from "./stream_item.ts";
import { lastEventId, sessionKey, subscribeInput } from "./sessions.ts";
import {
  type InFlightCall,
  InFlightCalls,
  type InFlightLimits,
  type OpenCall,
} from "./in_flight.ts";
import { isRequestId, ResentRequests } from "./resent_requests.ts";
import { clientKey, isAutomaticKey } from "./idempotency.ts";
import { callIdKey, shortDigest } from "../../../shared/calls/gateway_client.ts";

type Limits = InFlightLimits & { readonly maxBodyBytes: number };

/** The part of a public gateway's configuration that says how its calls are authorized. */
interface AuthorizeSettings extends Publication {
  /** In ms. */
  readonly recheckInterval: number | false;
}

/** The authenticated client of a request. */
export interface Caller {
  /** The name that scopes its quota of calls and its idempotency keys. */
  readonly name: string;
  /** Set by the public gateway. */
  readonly client?: GatewayClient;
  /** True if only a new request from it can pass the application's middleware. */
  readonly needsLease?: boolean | undefined;
  /** Absent for an operator, whose calls `authorize` does not check. */
  readonly settings?: AuthorizeSettings;
  /** True if it may open a stream with GET, as a link or a browser's `EventSource` does. */
  readonly streamsByGet?: boolean;
  /** True if its request arrived in this turn of the event loop, so it cannot have disconnected yet. */
  readonly hasJustArrived?: boolean;
  /** Set if the request came over a WebSocket, which carries nothing but response streams. */
  readonly takeStream?: (stream: ResponseStream) => void;
  /** Whether the caller may call a method or, without `method`, any method of the service. */
  sees(service: string, method?: string): boolean;
  /** Whether the configuration names a `service` or `service/method`, served or not. */
  publishes?(subject: string): boolean;
  /** Returns the error for a service or method that the caller may not see. Default: not found. */
  refusal?(service: string, method?: string): Error | undefined;
  /** Parses the call's options into a new object. @throws `invalid_argument`. */
  options(headers: OptionHeaders | undefined): MutableOptions;
  /**
   * Returns the caller with its current permissions. Called periodically while items flow.
   * @param open is absent for a request that has yet to be admitted.
   * @throws if its credentials were revoked, or have expired and `open` is no transfer.
   */
  renewed(open?: OpenCall): Caller | Promise<Caller>;
  /**
   * Runs the application's middleware and authenticator again.
   * @throws unless they admit the same client.
   */
  readonly reauthenticate?: ((open?: OpenCall) => Promise<void>) | undefined;
}

/** How long a call waits for a service or method that this gateway has never heard of, in ms. */
const unknownWaitMs = 1000;
/** How long a call waits for a service that is expected back, as a node's client does, in ms. */
const restartWaitMs = 5000;
/** How long a call without its own timeout waits for its input, in ms. */
const inputMs = 10_000;

/** How the answer to one call is written. */
interface AnswerFormat {
  readonly encoding: Encoding;
  readonly requestId: string;
  /** The HTTP statuses of the service's declared errors, once its method has been found. */
  statuses?: ServiceDescription["httpStatuses"];
}

type Listing = Pick<ServiceListing, "service"> & Partial<ServiceListing>;

/** The dependencies of {@linkcode HttpCalls}. */
interface HttpCallsDependencies {
  readonly host: Host;
  readonly services: Services;
  readonly limits: Limits;
  /** If false, lists and errors do not reveal the nodes behind the gateway. */
  readonly namesNodes: boolean;
  /** Returns true until the program has registered its `authorize` functions. */
  readonly isStarting?: () => boolean;
  /** See `unpublishedQueues`. */
  readonly isUnpublishedQueue?: ((name: string) => boolean) | undefined;
}

/** Handles the HTTP calls of one gateway. */
export class HttpCalls implements AsyncDisposable {
  readonly #host: Host;
  readonly #log: RateLimitedLogger;
  readonly #services: Services;
  readonly #inFlight: InFlightCalls;
  readonly #namesNodes: boolean;
  readonly #isUnpublishedQueue: HttpCallsDependencies["isUnpublishedQueue"];
  readonly #isStarting: HttpCallsDependencies["isStarting"];
  readonly #catalog: Catalog;
  readonly #feeds: Feeds;
  readonly #leases: Leases;
  readonly #routes = new Routes();
  readonly #resent = new ResentRequests();
  #maxBodyBytes: number;

  constructor(dependencies: HttpCallsDependencies) {
    const { host, services, limits, namesNodes } = dependencies;
    this.#isUnpublishedQueue = dependencies.isUnpublishedQueue;
    this.#isStarting = dependencies.isStarting;
    this.#host = host;
    this.#log = new RateLimitedLogger(host);
    this.#services = services;
    this.#inFlight = new InFlightCalls(host, limits);
    this.#catalog = new Catalog(services);
    this.#feeds = new Feeds(host, services);
    this.#leases = new Leases(host);
    this.#namesNodes = namesNodes;
    this.#maxBodyBytes = limits.maxBodyBytes;
  }

  /** The number of calls and streams in flight. */
  get size(): number {
    return this.#inFlight.size;
  }

  /** Changes the limits. In-flight calls continue. */
  set limits(limits: Limits) {
    this.#inFlight.limits = limits;
    this.#maxBodyBytes = limits.maxBodyBytes;
  }

  /**
   * Stops accepting calls, waits for in-flight calls until the drain timeout, and ends the rest.
   */
  [Symbol.asyncDispose](): Promise<void> {
    return this.#inFlight[Symbol.asyncDispose]();
  }

  /**
   * Like disposal, but accepts calls until `idle` resolves, because their requests have already
   * arrived.
   */
  drain(idle: Promise<void>): Promise<void> {
    return this.#inFlight.drain(idle);
  }

  /** Resolves when no call or stream is in flight. */
  idle(): Promise<void> {
    return this.#inFlight.idle();
  }

  /** The wait of {@linkcode drain}, after which calls are still accepted. */
  awaitOpenCalls(idle: Promise<void>): Promise<void> {
    return this.#inFlight.awaitOpenCalls(idle);
  }

  /** Like {@linkcode drain}, for the streams of WebSockets only. */
  drainSockets(idle: Promise<void>): Promise<void> {
    return this.#inFlight.drainSockets(idle);
  }

  /** Answers a request. Failures become responses. */
  answer(request: Request, caller: Caller, requestId: string): Response | Promise<Response> {
    try {
      // A nested call would pass a server's `authorize` unchecked.
      return withoutCallContext(() => this.#route(request, caller, requestId));
    } catch (error) {
      return this.#refusal(error, requestId);
    }
  }

  /** Returns the services and methods that a caller may call. */
  servicesOf(caller: Caller): ServiceDescription[] {
    return this.#list(caller).map((it) => it.service);
  }

  /** Returns the response for a call that was not sent. */
  #refusal(error: unknown, requestId: string): Response {
    const problem = this.#problem(error, { encoding: 1, requestId });
    return problemResponse({ mayHaveRun: false, ...problem });
  }

  #route(request: Request, caller: Caller, requestId: string): Response | Promise<Response> {
    const route = this.#routes.of(request.url);
    const { service: name, method } = route;
    const isRead = request.method === "GET" || request.method === "HEAD";
    const isWrite = request.method === "POST" || request.method === "PUT";
    if (method === undefined && !isRead) return notAllowed("GET");
    if (method !== undefined && !isWrite && !(isRead && caller.streamsByGet)) {
      return notAllowed("POST");
    }
    if (name === undefined) return json({ services: this.#list(caller).map(outline) });
    this.#mustSee(caller, name, method);
    if (method !== undefined) {
      if (this.#isStarting?.()) {
        const remedy = "Try again in a moment.";
        throw new CallError("unavailable", "the gateway's application is starting", { remedy });
      }
      const headers = new CallHeaders(request.headers);
      const options = caller.options(headers.options);
      options.metadata = { ...options.metadata, [requestIdKey]: requestId };
      if (headers.callId && !isRequestId(headers.callId)) {
        options.metadata = { ...options.metadata, [callIdKey]: shortDigest(headers.callId) };
      }
      const call = this.#inFlight.begin(caller.name);
      call.isOverSocket = caller.takeStream !== undefined;
      return carryOutsideTrace(
        headers,
        () => this.#call(request, headers, caller, route, options, call),
      );
    }
    const offered = this.#list(caller).find((it) => it.service.name === name);
    if (offered !== undefined) {
      return json({ ...offered, service: publishedService(offered.service) });
    }
    const isServed = this.#services.list().some((it) => it.service.name === name);
    throw isServed ? closedNameError(name) : this.#unserved(caller, name);
  }

  #mustSee(caller: Caller, service: string, method?: string): void {
    if (caller.sees(service, method)) return;
    throw caller.refusal?.(service, method) ?? this.#missing(caller, service, method);
  }

  /** The services and methods that a caller sees. */
  #list(caller: Caller): Listing[] {
    const seen = this.#services.list().filter((it) => caller.sees(it.service.name));
    return seen.flatMap(({ service: listed, ...where }) => {
      const service = withRecordWatch(listed);
      const visible = service.methods.filter((it) => caller.sees(service.name, it.name));
      const methods = this.#openMethods(caller, service, visible);
      if (methods.length === 0 && visible.length > 0) return [];
      return [{ service: { ...service, methods }, ...(this.#namesNodes && where) }];
    });
  }

  /** Leaves out the methods that need an `authorize` function which no server has. */
  #openMethods(
    { settings }: Caller,
    service: ServiceDescription,
    methods: readonly MethodDescription[],
  ): readonly MethodDescription[] {
    if (settings === undefined || service.authorizes) return methods;
    const offers = this.#services.records().flatMap((it) => it.services);
    if (offers.some((it) => it.name === service.name && it.authorizes)) return methods;
    return methods.filter((it) => !requiresAuthorize(settings, service, it.name));
  }

  #missing(caller: Caller, service: string, method = ""): MycnetError {
    const all = this.#list(caller).map((it) => it.service);
    const methods = all.find((it) => it.name === service)?.methods;
    const named = (name: string, among: readonly { readonly name: string }[]) =>
      JSON.stringify(name) + didYouMean(name, among.map((it) => it.name));
    const remedy = unknownServiceRemedy;
    if (methods === undefined) {
      return new MycnetError("not_found", `unknown service ${named(service, all)}`, { remedy });
    }
    return new MycnetError("not_found", `${service} has no method ${named(method, methods)}`, {
      details: { reason: "unknown_method" },
      remedy,
    });
  }

  /** Whether something that no node serves right now is expected back. */
  #isExpected(caller: Caller, service: string, method?: string): boolean {
    if (service.includes("/")) return false;
    const nowMs = this.#host.now();
    if (method !== undefined && this.#services.list().some((it) => it.service.name === service)) {
      const subject = `${service}/${method}`;
      return caller.publishes?.(subject) || this.#catalog.wasServed(subject, nowMs);
    }
    return caller.publishes?.(service) || this.#catalog.wasServed(service, nowMs);
  }

  /** Returns the error for a service or method that the caller may see but no node serves. */
  #unserved(caller: Caller, service: string, method?: string): Error {
    // A service may have the name of a queue.
    if (
      this.#isUnpublishedQueue?.(service) && !this.#catalog.wasServed(service, this.#host.now())
    ) {
      const message = `${service} is a queue that its workers do not publish`;
      return new MycnetError("not_found", message, { remedy: publishQueueRemedy });
    }
    if (!this.#isExpected(caller, service, method)) return this.#missing(caller, service, method);
    const subject = method === undefined ? service : `${service}/${method}`;
    return new CallError("unavailable", `no node currently serves ${subject}`, {
      remedy: "Try again later.",
    });
  }

  /** Looks a method up, and waits for it if its server is restarting. */
  async #find(
    caller: Caller,
    service: string,
    name: string,
    limitMs: number,
    signal: AbortSignal,
  ): Promise<PublishedMethod> {
    const sinceMs = this.#host.now();
    const find = () => this.#catalog.find(service, name, this.#host.now());
    const isServed = () => this.#services.list().some((it) => it.service.name === service);
    let found = find();
    if (found === undefined && !isServed()) {
      const longestMs = this.#isExpected(caller, service) ? restartWaitMs : unknownWaitMs;
      await this.#services.appears(service, { timeoutMs: Math.min(longestMs, limitMs), signal });
      found = find();
    }
    if (found === undefined && isServed()) {
      // During a deploy, the servers known here may have a version without the method.
      const longestMs = this.#isExpected(caller, service, name) ? restartWaitMs : unknownWaitMs;
      const timeoutMs = Math.ceil(Math.min(longestMs, limitMs) - (this.#host.now() - sinceMs));
      await this.#services.appears(service, { method: name, timeoutMs, signal });
      found = find();
    }
    if (found === undefined) throw this.#unserved(caller, service, name);
    return found;
  }

  async #call(
    request: Request,
    headers: CallHeaders,
    caller: Caller,
    { service, method: name, subject }: MethodRoute,
    all: MutableOptions,
    call: InFlightCall,
  ): Promise<Response> {
    const { timeout, idempotencyKey: key } = all;
    const { encoding } = headers;
    const format: AnswerFormat = { encoding, requestId: all.metadata![requestIdKey] };
    let isSent = false;
    try {
      // With an idempotency key, a disconnect does not cancel: the client may retry for the result.
      if (key === undefined && caller.hasJustArrived) call.followSoon(request);
      else if (key === undefined) call.follow(request.signal);
      const arrivedMs = this.#host.now();
      // The timeout counts from the arrival of the request.
      const left = () =>
        Math.max(1, (timeout ?? inputMs) - Math.floor(this.#host.now() - arrivedMs));
      const { method, version, description } = this.#catalog.cached(subject, arrivedMs) ??
        await this.#find(caller, service, name, timeout ?? Infinity, call.signal);
      const isSession = description.session === true;
      format.statuses = description.httpStatuses;
      const streaming = method.kind === "stream" || method.kind === "duplex";
      const refusal = refusalOf(request, method, isSession);
      if (refusal !== undefined) {
        call.finish();
        return refusal;
      }
      if (!headers.leaseId) checkTransport(request, call.isOverSocket, subject, method);
      // A session's client sends a key with each call. A stream has no result to come back for.
      if (key !== undefined && isSession && streaming) call.follow(request.signal);
      const target = { method, isSession, maxBytes: this.#maxBodyBytes, signal: call.signal };
      const reading = readInput(request, headers, target, this.#host);
      const late = `${subject}: timed out reading the request body`;
      const { input, upload } = await call.atMost(Math.min(left(), inputMs), late, reading);
      if (headers.leaseId) return this.#renewLease(request, headers, caller, input, call);
      all.signal = call.signal;
      all.headers = request.headers;
      if (caller.settings) all.authorization = authorizationOf(caller, description, name);
      if (version > 1) all.preferredVersion = version;
      if (timeout !== undefined) all.timeout = left();
      if (upload !== undefined) all.upload = upload;
      if (isSession) all.key = sessionKey(request, service);
      if (key !== undefined) scopeKey(all, caller.name, key);
      const sent = isSession && streaming ? subscribeInput(request, input) : input;
      describeCall(call, method);
      if (isLightStream(method, headers, input)) this.#inFlight.countAsStream(call);
      const terms = offeredLease(request, headers, caller, method, input);
      if (method.kind !== "unary") this.#keepWhileAllowed(call, caller, description, name, terms);
      isSent = true;
      const runsOnce = key === undefined && !method.idempotent;
      if (runsOnce && isRequestId(headers.callId)) this.#resent.admit(headers.callId, subject);
      if (streaming) {
        const isResumable = headers.resumes && call.isEndless && method.idempotent && !upload;
        const stream = { service, method: name, input: sent, options: all, encoding, isResumable };
        if (wantsFile(request, method)) {
          return await this.#download(request, method, stream, call, format);
        }
        return this.#stream(await this.#open(request, method, stream), call, format, caller, terms);
      }
      const value = toJsonValue(await this.#services.call(service, name, input, all), encoding);
      return call.deliver(`${JSON.stringify(value)}\n`);
    } catch (error) {
      const reason = call.reasonOf(error);
      call.finish();
      if (!isSent) return this.#refusal(reason, format.requestId);
      return problemResponse({ mayHaveRun: true, ...this.#problem(reason, format) });
    }
  }

  #renewLease(
    request: Request,
    headers: CallHeaders,
    { client }: Caller,
    input: unknown,
    call: InFlightCall,
  ): Response {
    this.#leases.renew(headers.leaseId!, leaseTerms(client, request, headers, input));
    return call.deliver("null\n");
  }

  /** @param lease is set if the client's renewals take the place of its authenticator's runs. */
  #keepWhileAllowed(
    call: InFlightCall,
    caller: Caller,
    service: ServiceDescription,
    method: string,
    lease: LeaseTerms | undefined,
  ): void {
    const isStrict = (): boolean => authorizationOf(caller, service, method)?.isStrict === true;
    const wasStrict = isStrict();
    call.keepWhile(async () => {
      caller = await caller.renewed(call);
      this.#mustSee(caller, service.name, method);
      // Its server has no rule to ask again, so a change of the configuration has to end it.
      if (!wasStrict && !service.authorizes && isStrict()) throw closedNameError(service.name);
    });
    if (lease !== undefined) return;
    const { reauthenticate: check, settings } = caller;
    const limitMs = settings?.recheckInterval;
    if (check && limitMs) keepAuthenticated(this.#host, this.#log, call, { check, limitMs });
  }

  /**
   * Resolves only once a server has accepted the call or sent its first item, so that a refused
   * call gets an error status.
   */
  #open(request: Request, method: MethodDescription, stream: StreamRequest): Promise<StreamItems> {
    if (isRecordWatch(method)) return openRecordWatch(this.#host, this.#services, stream);
    if (stream.options.key === undefined) return openServiceStream(this.#services, stream);
    return this.#feeds.follow({ ...stream, lastEventId: lastEventId(request) });
  }

  #download(
    request: Request,
    method: MethodDescription,
    stream: StreamRequest,
    call: InFlightCall,
    format: AnswerFormat,
  ): Promise<Response> {
    // Nobody gets that problem, but making it logs an internal error.
    const failed = (error: unknown): void => void this.#problem(call.reasonOf(error), format);
    return download(request, stream, {
      services: this.#services,
      call,
      answersGet: httpMethodsOf(method, false).includes("GET"),
      failed,
    });
  }

  #stream(
    items: StreamItems,
    call: InFlightCall,
    format: AnswerFormat,
    { takeStream, settings }: Caller,
    terms: LeaseTerms | undefined,
  ): Response {
    const problem = (error: unknown) => this.#problem(error, format);
    const stream = new ResponseStream(this.#host, call, items, format.encoding, problem);
    if (takeStream !== undefined) {
      takeStream(stream);
      return new Response();
    }
    const response = stream.asServerSentEvents();
    const limitMs = settings?.recheckInterval;
    if (terms && limitMs) {
      response.headers.set(leaseHeader, this.#leases.grant(call, terms, limitMs));
    }
    return response;
  }

  /** Converts a failure to a problem document with JSON-encodable data. */
  #problem(failure: unknown, { encoding, requestId, statuses }: AnswerFormat): Problem {
    const error = lacksMethod(failure)
      ? new CallError("unavailable", "no node currently serves this method")
      : failure;
    let found = this.#namesNodes ? problemOf(error) : withoutNodes(error);
    if (statuses && found.error !== undefined && Object.hasOwn(statuses, found.error)) {
      found = { ...found, status: statuses[found.error] };
    }
    if (found.status === 500) {
      this.#log.say("error", "A call failed", { requestId, ...errorFields(error) });
    }
    if (found.data === undefined) return found;
    try {
      return { ...found, data: toJsonValue(found.data, encoding) };
    } catch {
      return { ...found, data: undefined }; // The code and the message still say most of it.
    }
  }
}

/** Returns the option that makes a call subject to its gateway's settings for `authorize`. */
function authorizationOf(
  { settings }: Caller,
  service: ServiceDescription,
  method: string,
): MutableOptions["authorization"] {
  return settings && {
    isStrict: requiresAuthorize(settings, service, method) || undefined,
    recheckMs: settings.recheckInterval || undefined,
  };
}

/** Returns the response for a request whose HTTP method or headers do not suit the method. */
function refusalOf(
  request: Request,
  method: MethodDescription,
  isSession: boolean,
): Response | undefined {
  if (request.method !== "POST" && !httpMethodsOf(method, isSession).includes(request.method)) {
    return notAllowed(httpMethodsOf(method, isSession).join(", "));
  }
  if (method.kind === "upload" || method.kind === "duplex") return uploadRefusal(request);
}

/** Replaces a client's idempotency key by the one that the cluster sees. */
function scopeKey(options: MutableOptions, client: string, key: string): void {
  options.idempotencyKey = clientKey(client, key);
  if (isAutomaticKey(key)) options.isKeyAutomatic = true;
}

/** Tells a call what its method's declaration means for it. */
function describeCall(call: InFlightCall, method: MethodDescription): void {
  call.isEndless = method.endless === true;
  call.uploads = method.kind === "upload" || method.kind === "duplex";
  const hasFile = hasByteItems(method, "uploadItem") || hasByteItems(method, "streamItem");
  call.isTransfer = !call.isEndless && (hasFile || method.kind === "upload");
  // A slow reader of small items may take hours to empty the buffers, so only bytes have a limit.
  if (hasByteItems(method, "streamItem")) {
    call.unreadLimitMs = Math.max(minUnreadLimitMs, method.timeoutMs ?? 0);
  }
}

/** Returns the terms of a lease, for an endless stream of events whose client needs and takes one. */
function offeredLease(
  request: Request,
  headers: CallHeaders,
  caller: Caller,
  method: MethodDescription,
  input: unknown,
): LeaseTerms | undefined {
  if (!caller.needsLease || !headers.takesLease || caller.takeStream) return undefined;
  if (method.kind !== "stream" || !method.endless || wantsFile(request, method)) return undefined;
  return leaseTerms(caller.client, request, headers, input);
}

/** True for a response stream with a short input. A stream keeps its input while it is open. */
function isLightStream({ kind }: MethodDescription, headers: CallHeaders, input: unknown): boolean {
  return kind === "stream" && (input === undefined || headers.isBodyWithin(shortBytes));
}

/** True if a method was published, and its last server had gone when the call was sent. */
function lacksMethod(error: unknown): boolean {
  return partsOf(error, "mayHaveRun").mayHaveRun === false &&
    statedReason(error) === "unknown_method";
}

/**
 * Converts a failure for an untrusted client. Errors in the request keep their details, and others
 * only their code.
 */
function withoutNodes(error: unknown): Problem {
  const found = {
    ...(isUndecided(error) && { reason: "authorize_undecided" }),
    ...problemOf(error),
  };
  const { method, node } = partsOf(error, "method", "node");
  const ofCall = method !== undefined;
  if (found.status === 500 || (ofCall && found.status >= 429)) {
    const isRetryFutile = isCommitUnknown(found.code) || found.code === "answer_gone";
    const remedy = isRetryFutile ? errorCodes[found.code] : "Try again later.";
    const why = found.code === "overloaded" ? "; the service has no capacity for it now" : "";
    return { ...found, detail: `the call failed: ${found.code}${why}`, remedy };
  }
  return ofCall ? { ...found, detail: found.detail.replace(` on ${node}:`, ":") } : found;
}

/** A service in the list: everything but the schemas. */
function outline({ service, nodes }: Listing): object {
  const { name, version, methods, session } = service;
  return {
    name,
    version,
    session,
    methods: methods.map(({ name, kind, idempotent }) => ({ name, kind, idempotent })),
    nodes,
  };
}
