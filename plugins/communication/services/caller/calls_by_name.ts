/** Calls a service by name, without its definition, and waits for a service to appear. */
import {
  CallError,
  CancellableIterator,
  checkWalkable,
  type Deadlines,
  defaultTimeoutMs,
  didYouMean,
  errorCodes,
  type GatewayTerms,
  keyProblem,
  makingCalls,
  type MethodDescription,
  parseDuration,
  sourceOnDemand,
  textOf,
} from "../../../../core/mod.ts";
import type { CallArguments, MethodTarget } from "./attempts.ts";
import type { Directory } from "../directory/directory.ts";
import { isLongPoll } from "../long_polls.ts";
import { isRuntimeService } from "../runtime_services.ts";
import type { CallOutcomes } from "./outcomes.ts";
import type { Routing } from "../routing/routing.ts";
import { namedSessionTarget } from "../sessions/session_target.ts";
import {
  Caller,
  type ClientDefaults,
  methodTarget,
  type NamedOptions,
  type StreamOptions,
} from "./client.ts";
import type { AuthorizingServers } from "../authorization/authorizing_servers.ts";
import { CallerFields } from "../fields/comparison.ts";
import { hostedMethod } from "../fields/host_fields.ts";

interface CallsByNameDependencies {
  readonly caller: Caller;
  readonly directory: Directory;
  readonly authorizing: AuthorizingServers;
  readonly routing: Routing;
  readonly outcomes: CallOutcomes;
  readonly deadlines: Deadlines;
}

/** A call by name whose method has been found. */
interface NamedCall {
  readonly target: MethodTarget;
  readonly args: CallArguments;
}

/** The size limit of the caches of method targets. */
const maxTargets = 1024;

/**
 * Calls services without their definitions, for the command line and the HTTP gateway. The
 * directory supplies a method's kind and idempotence. The server validates the input, as for any
 * call.
 */
export class CallsByName {
  readonly #deps: CallsByNameDependencies;
  readonly #defaults: ClientDefaults;
  readonly #targets = new Map<string, MethodTarget>();
  /**
   * Caches lookups for the directory's `#revision`, because a search reads the records of all
   * nodes.
   */
  readonly #found = new Map<string, MethodTarget>();
  readonly #fields = new Map<string, CallerFields>();
  #revision = -1;

  constructor(deps: CallsByNameDependencies) {
    this.#deps = deps;
    this.#defaults = { ...deps.caller.defaults(), isValidated: true };
  }

  /** See {@linkcode Services.call}. */
  call(
    service: string,
    method: string,
    input: unknown,
    options: NamedOptions = {},
  ): Promise<unknown> {
    const send = ({ target, args }: NamedCall) =>
      this.#deps.caller.unary(target, this.#defaults, args);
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
    const { accepted, described, part, subscribed, shareable, recheckable, ...others } = options;
    return new CancellableIterator(sourceOnDemand(async () => {
      const { target, args } = await this.#prepare(service, method, input, others, true);
      const terms = described ? { ...args.terms, wantsFile: true, part } : args.terms;
      const all = { ...args, terms, accepted, described, subscribed, shareable, recheckable };
      return this.#deps.caller.stream(target, this.#defaults, all);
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
      this.#deps.caller.validateNamed(given);
    } catch (error) {
      throw failure("invalid_argument", `${service}/${method}: ${textOf(error)}`, service, method);
    }
    const options = { ...given }; // The caller may change its object while the call waits.
    const target = this.#find(service, method, options);
    if (target !== undefined && this.#needsOlderVersion(target, input)) {
      const anyVersion = this.#find(service, method, { ...options, preferredVersion: 1 })!;
      return this.#bind(anyVersion, input, options, streaming);
    }
    if (target !== undefined) return this.#bind(target, input, options, streaming);
    return this.#awaitService(service, method, options)
      .then((target) => this.#bind(target, input, options, streaming));
  }

  /** True if the preferred versions of a service would drop a field of the input. */
  #needsOlderVersion(target: MethodTarget, input: unknown): boolean {
    const { service, method, fields, session, routing: { version }, leastVersion } = target;
    if (fields === undefined || session !== undefined || version === leastVersion) return false;
    return this.#deps.directory.serving(service).every((offer) => {
      const hosted = offer.version >= version && hostedMethod(offer, method);
      if (!hosted) return true;
      const comparison = fields.compare(hosted);
      if (comparison.isLossless) return false;
      checkWalkable(input, "input");
      return comparison.refusal(input) !== undefined;
    });
  }

  /** Checks that the arguments suit the kind of method. */
  #bind(
    target: MethodTarget,
    input: unknown,
    options: NamedOptions,
    streaming: boolean,
  ): NamedCall {
    const { upload, key, headers, isKeyAutomatic } = options;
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
    const terms = this.#termsOf(target, options);
    if (target.session === undefined && (key ?? undefined) === undefined) {
      return { target, args: { input, items: upload, options, headers, terms } };
    }
    const problem = target.session === undefined
      ? `${service} is a service, not a session type; omit the key`
      : key === undefined
      ? `${service} is a session type, so a call needs a key`
      : keyProblem(key);
    if (problem === undefined) {
      return { target, args: { input, options, terms, session: { key: key!, isKeyAutomatic } } };
    }
    throw failure("invalid_argument", `${route}: ${problem}`, service, method);
  }

  #needsAuthorize(service: string, { authorization }: NamedOptions): boolean {
    if (!authorization) return false;
    return authorization.isStrict === true || this.#deps.authorizing.existFor(service);
  }

  /** @throws `unavailable` if the call needs an `authorize` function that no server has. */
  #termsOf(
    { service, kind, session }: MethodTarget,
    options: NamedOptions,
  ): GatewayTerms | undefined {
    const isServiceStream = kind !== "unary" && session === undefined;
    const recheckMs = isServiceStream ? options.authorization?.recheckMs : undefined;
    if (!this.#needsAuthorize(service, options)) return recheckMs ? { recheckMs } : undefined;
    const refusal = this.#deps.authorizing.refusal(service);
    if (refusal !== undefined) throw refusal;
    return { isRequired: true, isStrict: options.authorization!.isStrict, recheckMs };
  }

  /**
   * Returns the method, or undefined while no node serves the service. Throws `not_found` if its
   * servers have no such method.
   */
  #find(service: string, method: string, options: NamedOptions): MethodTarget | undefined {
    const { node, version = 1, preferredVersion = 1 } = options;
    const needsAuthorize = this.#needsAuthorize(service, options);
    const { revision } = this.#deps.directory;
    if (revision !== this.#revision || this.#found.size >= maxTargets) {
      this.#found.clear();
      this.#fields.clear();
    }
    this.#revision = revision;
    if (node !== undefined) return this.#search(service, method, options, needsAuthorize);
    const key = `${service}/${method}/${version}/${preferredVersion}/${needsAuthorize}`;
    const target = this.#found.get(key) ?? this.#search(service, method, options, needsAuthorize);
    if (target !== undefined) this.#found.set(key, target);
    return target;
  }

  #search(
    service: string,
    method: string,
    { node, version: least = 1, preferredVersion = 1 }: NamedOptions,
    needsAuthorize: boolean,
  ): MethodTarget | undefined {
    const all = this.#deps.directory.records()
      .filter((record) => node === undefined || record.node === node)
      .flatMap((record) => record.services.filter((it) => it.name === service));
    if (all.length === 0) return undefined;
    // The version of a server that cannot get the call must not exclude those that can.
    const checking = all.filter((it) => it.authorizes);
    const offers = needsAuthorize && checking.length > 0 ? checking : all;
    const able = offers.flatMap((offer) => {
      const description = offer.methods.find((it) => it.name === method);
      return description === undefined ? [] : [{ version: offer.version, description }];
    });
    if (able.length === 0) {
      const names = new Set(offers.flatMap((it) => it.methods.map(({ name }) => name)));
      const message = `${service} has no method ${method}; it has ${[...names].join(", ")}`;
      if (!isRuntimeService(service)) this.#deps.outcomes.addUnserved(service, method, "not_found");
      throw new CallError("not_found", message, {
        service,
        method,
        details: { reason: "unknown_method" },
      });
    }
    const versions = able.map((it) => it.version);
    const highest = Math.max(...versions);
    const version = Math.max(least, Math.min(preferredVersion, highest), Math.min(...versions));
    const { kind, timeoutMs } = able[versions.indexOf(highest)].description;
    // A method counts as idempotent only if it is so in every served version.
    const idempotent = able.every((it) => it.description.idempotent);
    const session = offers.some((it) => it.session) && namedSessionTarget(able, version, least);
    const target = session
      ? methodTarget(service, version, method, kind, idempotent, timeoutMs, session)
      : this.#target(service, method, version, least, kind, idempotent, timeoutMs, needsAuthorize);
    const isWorkflow = offers.some((it) => it.workflow);
    target.isLongPoll = isLongPoll(service, method, isWorkflow);
    if (target.isCounted) target.fields = this.#fieldsOf(target);
    return target;
  }

  /** Returns the fields that any server declares for a method. */
  #fieldsOf({ service, method, route }: MethodTarget): CallerFields {
    return this.#fields.getOrInsertComputed(route, () => {
      const offers = this.#deps.directory.serving(service);
      return CallerFields.ofServed(offers.flatMap((it) => hostedMethod(it, method)?.method ?? []));
    });
  }

  #target(
    service: string,
    method: string,
    version: number,
    leastVersion: number,
    kind: MethodDescription["kind"],
    idempotent: boolean,
    timeoutMs: number | undefined,
    needsAuthorize: boolean,
  ): MethodTarget {
    const route = `${service}/${method}/${version}/${leastVersion}/${needsAuthorize}`;
    const known = this.#targets.get(route);
    if (known?.kind === kind && known.timeoutMs === timeoutMs && known.idempotent === idempotent) {
      return known;
    }
    if (this.#targets.size >= maxTargets) this.#targets.clear();
    const plain = methodTarget(service, version, method, kind, idempotent, timeoutMs, undefined);
    const target = { ...plain, leastVersion, routing: { ...plain.routing, needsAuthorize } };
    this.#targets.set(route, target);
    return target;
  }

  #awaitService(
    service: string,
    method: string,
    options: NamedOptions,
  ): Promise<MethodTarget> {
    const { timeout = defaultTimeoutMs, signal, node } = options;
    const { routing, deadlines } = this.#deps;
    return new Promise((resolve, reject) => {
      const fail = (
        code: "unavailable" | "aborted" | "overloaded",
        message: string,
        remedy?: string,
      ) => {
        finish();
        if (!isRuntimeService(service)) this.#deps.outcomes.addUnserved(service, method, code);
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
        const nodes = this.#deps.directory.nodes();
        if (node !== undefined && !nodes.includes(node)) {
          const message = `unknown node "${node}"${didYouMean(node, nodes)}`;
          return fail("unavailable", message, errorCodes.unknown_peer);
        }
        const known = this.#deps.directory.services().map((it) => it.service.name);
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

/** The limits of a wait for a service. */
export interface AppearanceOptions {
  readonly timeoutMs: number;
  readonly signal?: AbortSignal;
  /** A method that the server's version must have. */
  readonly method?: string;
}

/**
 * Waits until `serves` returns true. It is called again at every change of the directory.
 * @returns False on timeout or abort, or at once if too many callers already wait for this service.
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
