/**
 * A client for etcd 3.4 and later, shared by the plugins that use etcd.
 *
 * It uses the JSON gateway that etcd serves next to gRPC, so `fetch` is enough. That adds half a
 * millisecond per call, which is negligible next to etcd's disk latency. Each watch uses its own
 * connection.
 *
 * `call` covers the whole API. Two helpers on top of it handle the error-prone parts:
 * - A *lease* (`hold`) counts as lost by its holder's clock, even on a half-open connection.
 * - A *mirror* keeps a copy of all keys with a prefix. It lists them once and then watches them. It
 *   lists them again if it may have missed changes, because its revision was compacted or the store
 *   was replaced.
 */
import { resolve } from "node:path";
import { z } from "zod";
import {
  codeOf,
  type Host,
  MycnetError,
  type Needs,
  orAborted,
  type Permissions,
  privatePaths,
  type Scope,
} from "../../../core/mod.ts";
import {
  EtcdError,
  etcdErrorIn,
  isAuthDisabled,
  isFromLearner,
  isPastDeadline,
  isRevisionGone,
  needsLogin,
} from "./errors.ts";
import {
  HttpClient,
  httpPermissions,
  maxAnswerBytes,
  neverConnected,
  readSecret,
  serverField,
  tlsFields,
} from "../http/client.ts";

/** Settings of a plugin that works with etcd. */
export const etcdFields = {
  endpoints: z.array(serverField("http://10.0.0.5:2379")).min(1).max(16)
    .default(["http://127.0.0.1:2379"])
    .describe("URLs of the etcd cluster's members. Any one of them is sufficient."),
  prefix: z.string().regex(/^[\x21-\x7e]*\/$/, "must end with a slash, such as /mycnet/")
    .default("/mycnet/").describe("The prefix of all keys in etcd."),
  username: z.string().min(1).optional().describe("The user name for etcd authentication."),
  passwordPath: z.string().optional().describe("Path of a file with the etcd user's password."),
  passwordEnv: z.string().min(1).optional().describe(
    "Environment variable with the etcd user's password, as an alternative to passwordPath.",
  ),
  ...tlsFields,
};

/** The parsed {@linkcode etcdFields}. */
export type EtcdConfig = z.output<z.ZodObject<typeof etcdFields>>;

/** Returns the permissions that an etcd plugin needs. */
export function etcdPermissions(config: EtcdConfig): Permissions {
  const { endpoints, passwordPath, passwordEnv, caCertPath, certPath, keyPath } = config;
  return httpPermissions(endpoints, [passwordPath, caCertPath, certPath, keyPath], passwordEnv);
}

/**
 * Creates a client from a plugin's settings, and registers its secret files as private. @throws
 * `config_invalid`.
 */
export async function connectEtcd(
  { config, host, own, contribute }: Pick<
    Scope<EtcdConfig, Needs>,
    "config" | "host" | "own" | "contribute"
  >,
  baseDir: string,
): Promise<EtcdClient> {
  const { endpoints, username, passwordPath, passwordEnv, keyPath } = config;
  for (const path of [passwordPath, keyPath]) {
    if (path !== undefined) contribute(privatePaths, resolve(baseDir, path));
  }
  const password = async () => {
    const secret = await readSecret({
      fields: ["passwordPath", "passwordEnv"],
      path: passwordPath,
      env: passwordEnv,
      baseDir,
    });
    if (secret !== undefined) return secret;
    throw new MycnetError(
      "config_invalid",
      "username: requires a password: set passwordPath or passwordEnv",
    );
  };
  if (username !== undefined) await password();
  const http = own(await HttpClient.open(host, config, baseDir));
  const user = username === undefined ? undefined : { name: username, password };
  return new EtcdClient({ host, http, endpoints: endpoints.map((it) => new URL(it).origin), user });
}

/** How long one answer may take, in ms. */
const timeoutMs = 5000;
/** A member that does not answer a probe within this time counts as down, in ms. */
const probeMs = 2000;
/** A silent watch may be a dead connection, so it is restarted after this time, in ms. */
const renewMs = 60_000;
/** How long a watch waits for etcd to end it, before its connection counts as dead, in ms. */
const lingerMs = 2000;
/** Stands for the token while etcd's authentication is off. */
const noToken = "";
/** The timeout for revoking a lease, in ms. An unrevoked lease expires by itself. */
const revokeMs = 2000;
/** Page sizes in keys, and the size in bytes that pages are adjusted to. */
const paging = { first: 128, most: 10_000, factor: 8, bytes: maxAnswerBytes / 4 };
/** The most events of one revision that a watch collects from fragments. */
const maxRevisionEvents = 1_000_000;

/** The dependencies and settings of {@linkcode EtcdClient}. */
export interface EtcdSetup {
  readonly host: Host;
  readonly http: HttpClient;
  /** `http://host:port` of at least one member. If a member fails, the next is used. */
  readonly endpoints: readonly string[];
  /** The user, if etcd requires authentication. `password` is called at each login. */
  readonly user?: { readonly name: string; password(): Promise<string> } | undefined;
  /** How long a watch lasts at most, in ms. Default one minute. */
  readonly watchMs?: number | undefined;
}

/** One key, or the keys from `key` up to but excluding `range_end`, in base64. */
export interface EtcdRange {
  readonly key: string;
  readonly range_end?: string | undefined;
}

/** The keys to watch, and the first revision of interest. */
export interface WatchRequest extends EtcdRange {
  readonly start_revision: string;
}

/** A part of a range. */
export interface EtcdPage {
  /** The same for all pages of a range. */
  readonly revision: number;
  /** As the gateway returns them, in key order. */
  readonly kvs: readonly Answer[];
}

/** A login, in flight or complete, and the signal of the caller that started it. */
interface Login {
  readonly token: Promise<string>;
  readonly signal: AbortSignal;
}

/** One key and its value. */
export interface EtcdEntry {
  readonly key: string;
  readonly value: string;
  /** The store's revision at which the key was created. */
  readonly createRevision: number;
  /** The store's revision at which it was last written. */
  readonly revision: number;
}

// deno-lint-ignore no-explicit-any -- what etcd answers is checked where it is used.
type Answer = any;

function isWrite(method: string): boolean {
  return method.startsWith("kv/") && method !== "kv/range";
}

/** A client for the JSON gateway of etcd 3.4 and later. */
export class EtcdClient {
  readonly #setup: EtcdSetup;
  /** Aborted on failover to another member, because a hung member looks like a quiet one. */
  readonly #watches = new Set<AbortController>();
  #at: number;
  #login: Login | undefined;
  #token: string | undefined;

  /** Sends no request. */
  constructor(setup: EtcdSetup) {
    this.#setup = setup;
    this.#at = Math.floor(setup.host.random() * setup.endpoints.length);
  }

  /** The member that requests currently go to. */
  get endpoint(): string {
    const { endpoints } = this.#setup;
    return endpoints[this.#at % endpoints.length]!;
  }

  /**
   * Calls a method such as `"kv/txn"`. The request is in the gateway's format: bytes in base64,
   * large numbers as strings. If a member fails the others are tried, but a write is retried only
   * if it cannot have arrived.
   * @param ms the timeout for each member.
   * @throws {EtcdError} if etcd refuses the request; `unavailable` or `timeout` if no member
   * answers.
   */
  async call(
    method: string,
    body: object,
    signal: AbortSignal,
    ms: number = timeoutMs,
  ): Promise<Answer> {
    for (let others = this.#setup.endpoints.length - 1;; others--) {
      try {
        return await this.#call(method, body, signal, ms).catch((error) => {
          if (this.#setup.user === undefined || !needsLogin(error)) throw error;
          return this.#call(method, body, signal, ms);
        });
      } catch (error) {
        const goesOn = isWrite(method)
          ? neverConnected(error) || isFromLearner(error)
          : isMemberFailure(error);
        if (others === 0 || signal.aborted || !goesOn) throw error;
      }
    }
  }

  /**
   * Reads a range in pages, all at the revision of the first.
   * @param wanted how many keys the caller expects to use; pages are no larger.
   * @throws as {@linkcode call} does, also if that revision is compacted between two pages.
   */
  async *pages(range: EtcdRange, signal: AbortSignal, wanted = Infinity): AsyncGenerator<EtcdPage> {
    let { key } = range;
    let revision: number | undefined;
    for (let limit = paging.first;;) {
      limit = Math.max(1, Math.floor(Math.min(limit, wanted, paging.most)));
      const request = { ...range, key, limit: `${limit}`, revision: `${revision ?? 0}` };
      const answer = await this.call("kv/range", request, signal).catch((error) => {
        if (codeOf(error) !== "too_large" || limit === 1) throw error;
      });
      if (answer === undefined) {
        limit /= paging.factor;
        continue;
      }
      const { header, kvs = [], more } = answer;
      revision ??= revisionOf(header);
      yield { revision, kvs };
      if (!more || kvs.length === 0) return;
      key = Uint8Array.of(...Uint8Array.fromBase64(kvs.at(-1).key), 0).toBase64();
      let bytes = 0;
      for (const kv of kvs) bytes += kv.key.length + (kv.value?.length ?? 0);
      limit *= Math.min(paging.factor, paging.bytes / bytes);
    }
  }

  /** For each endpoint, the id of the member that answers there; undefined where none does. */
  async answering(signal: AbortSignal): Promise<(string | undefined)[]> {
    const { http, endpoints } = this.#setup;
    const headers = await this.#headers(signal);
    const question = { method: "POST", headers, body: {}, timeoutMs: probeMs, signal } as const;
    const ids = await Promise.all(
      endpoints.map((it) =>
        // Not maintenance/status, which some versions reserve for root.
        http.ask({ ...question, url: `${it}/v3/cluster/member/list` })
          .then(({ body }) => Object(body).header?.member_id, () => undefined)
      ),
    );
    signal.throwIfAborted();
    return ids;
  }

  /**
   * Yields the responses of etcd's `watch` for about a minute. Large responses arrive in parts,
   * but the events of one revision always stay together. The last response may have no events and a
   * `progress`: a revision up to which the range has not changed, and from which to go on.
   */
  async *watch(request: WatchRequest, signal: AbortSignal): AsyncGenerator<Answer> {
    try {
      yield* this.#watch(request, signal);
    } catch (error) {
      // etcd checks the token only when it creates a watch, so no event is repeated.
      if (this.#setup.user === undefined || !needsLogin(error)) throw error;
      yield* this.#watch(request, signal);
    }
  }

  async *#watch(request: WatchRequest, signal: AbortSignal): AsyncGenerator<Answer> {
    const { host, http } = this.#setup;
    const over = new AbortController();
    const ended = AbortSignal.any([signal, over.signal]);
    const { key, range_end, start_revision } = request;
    let delivered = Number(start_revision) - 1;
    // etcd itself ends the watch. That end shows that the connection has lost no earlier event.
    const lifeMs = Math.round((this.#setup.watchMs ?? renewMs) * (1 - host.random() / 4));
    using _dead = host.after(lifeMs + lingerMs, () => over.abort());
    let progress: number | undefined;
    const findProgress = async (): Promise<void> => {
      const unchanged = await this.#unchangedUntil({ key, range_end }, delivered, ended);
      await host.sleep(lifeMs / 60, ended); // For the events in flight.
      progress = unchanged;
    };
    // Without progress, the next watch starts after the last event.
    using _check = host.after(lifeMs * 0.9, () => void findProgress().catch(() => {}));
    const { endpoint } = this;
    this.#watches.add(over);
    try {
      const headers = await this.#headers(signal);
      const lines = http.lines({
        url: `${endpoint}/v3/watch`,
        method: "POST",
        // A member without a leader sees no changes, so make it fail the watch.
        headers: { ...headers, "grpc-metadata-hasleader": "true", "grpc-timeout": `${lifeMs}m` },
        body: { create_request: { ...request, fragment: true } },
        timeoutMs,
        signal: ended,
      });
      /** Events of a revision that the next fragment may continue. */
      let held: Answer[] = [];
      for await (const line of lines) {
        if (isPastDeadline(etcdErrorIn(endpoint, line))) {
          if (progress !== undefined && progress > delivered) yield { events: [], progress };
          return;
        }
        const { result } = this.#checked(endpoint, line, headers);
        if (result.canceled) {
          const reason = String(result.cancel_reason);
          // That is all that etcd 3.4 may say about a token that is missing or stale.
          const refusal = new EtcdError(
            endpoint,
            /permission denied/.test(reason) ? 16 : 2,
            reason,
          );
          if (needsLogin(refusal)) this.#refused(refusal, headers);
        }
        const events: Answer[] = held.concat(result.events ?? []);
        const last = events.at(-1)?.kv.mod_revision;
        held = result.fragment
          ? events.splice(events.findLastIndex((it) => it.kv.mod_revision !== last) + 1)
          : [];
        if (held.length > maxRevisionEvents) {
          throw new MycnetError(
            "too_large",
            `a revision changes more than ${maxRevisionEvents} keys`,
          );
        }
        if (events.length > 0) delivered = Number(events.at(-1).kv.mod_revision);
        yield { ...result, events };
      }
    } catch (error) {
      if (over.signal.aborted && !signal.aborted) return;
      this.#failed(endpoint, error, signal);
    } finally {
      this.#watches.delete(over);
      over.abort(); // A signal made of several is kept until one of them aborts.
    }
    throw new MycnetError("link_lost", `etcd at ${endpoint} ended the watch`);
  }

  /**
   * Returns the store's revision if a range is as it was at the revision `since`.
   *
   * For a watch that starts in the past, etcd reads the history of all keys from there on. Its own
   * progress notifications come only every 10 minutes, and the gateway cannot ask for one later.
   */
  async #unchangedUntil(
    range: EtcdRange,
    since: number,
    signal: AbortSignal,
  ): Promise<number | undefined> {
    const counting = { ...range, revision: `${since}`, count_only: true };
    const { header, count = "0" } = await this.call("kv/range", counting, signal);
    // The next request reads the whole range, which pays only if that history is longer.
    if (revisionOf(header) - since <= Number(count)) return undefined;
    const changed = { ...range, min_mod_revision: `${since + 1}`, limit: "1", keys_only: true };
    const now = await this.call("kv/range", changed, signal);
    const isSame = !now.kvs?.length && Number(now.count ?? 0) === Number(count);
    return isSame ? revisionOf(now.header) : undefined;
  }

  /**
   * Keeps a lease alive until the signal aborts, and then revokes it.
   * @param ttlMs how long the lease outlives this process. etcd counts in seconds, with a minimum
   * of two.
   * @param use receives the lease's id once it is granted, and the time of the request.
   * @param renewed is called after each successful renewal, with the time of the request.
   * @throws what `use` throws, and `link_lost` once the lease has expired.
   */
  async hold(
    ttlMs: number,
    use: (lease: string, askedMs: number) => Promise<void>,
    signal: AbortSignal,
    renewed: (askedMs: number) => void = () => {},
  ): Promise<void> {
    const { host, endpoints } = this.#setup;
    // Leaves time to try another member.
    const renewalTimeoutMs = endpoints.length > 1 ? Math.min(timeoutMs, ttlMs / 4) : timeoutMs;
    let renewedMs = host.now();
    const { ID: lease } = await this.call("lease/grant", { TTL: Math.ceil(ttlMs / 1000) }, signal);
    try {
      await use(lease, renewedMs);
      while (true) {
        await host.sleep(ttlMs / 3 * (1 - host.random() / 4), signal);
        const askedMs = host.now();
        try {
          const { result } = await this.call(
            "lease/keepalive",
            { ID: lease },
            signal,
            renewalTimeoutMs,
          );
          if (!(Number(result?.TTL) > 0)) throw lost(this.endpoint);
          renewed(renewedMs = askedMs);
        } catch (error) {
          const over = host.now() - renewedMs >= ttlMs;
          if (
            signal.aborted || over || error instanceof MycnetError && error.code === "link_lost"
          ) {
            throw error;
          }
        }
      }
    } finally {
      const patience = new AbortController();
      using _timer = host.after(revokeMs, () => patience.abort());
      await this.call("lease/revoke", { ID: lease }, patience.signal).catch(() => {});
    }
  }

  async #call(method: string, body: object, signal: AbortSignal, ms = timeoutMs): Promise<Answer> {
    const { endpoint } = this;
    try {
      const headers = method === "auth/authenticate" ? {} : await this.#headers(signal);
      const { body: answer } = await this.#setup.http.ask({
        url: `${endpoint}/v3/${method}`,
        method: "POST",
        headers,
        body,
        isWrite: isWrite(method),
        timeoutMs: ms,
        signal,
      });
      return this.#checked(endpoint, answer, headers);
    } catch (error) {
      return this.#failed(endpoint, error, signal);
    }
  }

  async #headers(signal: AbortSignal): Promise<Record<string, string>> {
    const { user } = this.#setup;
    if (user === undefined) return {};
    // Concurrent calls share one login: each costs etcd a password hash.
    while (this.#token === undefined) {
      const login = this.#login ??= { token: this.#logIn(user, signal), signal };
      try {
        return headersOf(await orAborted(login.token, signal));
      } catch (error) {
        if (signal.aborted || error !== login.signal.reason) throw error;
      }
    }
    return headersOf(this.#token);
  }

  async #logIn(user: NonNullable<EtcdSetup["user"]>, signal: AbortSignal): Promise<string> {
    try {
      const login = { name: user.name, password: await user.password() };
      const { token } = await this.#call("auth/authenticate", login, signal);
      return this.#token = String(token);
    } catch (error) {
      if (!isAuthDisabled(error)) throw error;
      return this.#token = noToken;
    } finally {
      this.#login = undefined;
    }
  }

  #checked(endpoint: string, answer: Answer, headers: Record<string, string>): Answer {
    const error = etcdErrorIn(endpoint, answer);
    return error === undefined ? answer : this.#refused(error, headers);
  }

  /** Throws the error, after dropping the token that was sent if it is no longer valid. */
  #refused(error: EtcdError, { authorization = noToken }: Record<string, string>): never {
    if (needsLogin(error) && authorization === this.#token) this.#token = undefined;
    throw error;
  }

  /** Fails over to the next member if the current member caused the error, and rethrows it. */
  #failed(endpoint: string, error: unknown, signal: AbortSignal): never {
    if (signal.aborted || !isMemberFailure(error) || endpoint !== this.endpoint) throw error;
    this.#at++;
    if (endpoint !== this.endpoint) { for (const watch of this.#watches) watch.abort(); }
    throw error;
  }
}

/** True if an error is specific to one member, so that another might succeed. */
const isMemberFailure = (error: unknown) =>
  error instanceof EtcdError
    ? error.status === 14 || isFromLearner(error)
    : codeOf(error) !== "too_large";

const headersOf = (token: string): Record<string, string> =>
  token === noToken ? {} : { authorization: token };

const lost = (endpoint: string) =>
  new MycnetError("link_lost", `etcd at ${endpoint} ended the lease`);

/** Encodes a string as the gateway's base64. */
export const toEtcd = (text: string): string => new TextEncoder().encode(text).toBase64();
/** Decodes a string from the gateway's base64. */
export const fromEtcd = (text: unknown): string =>
  new TextDecoder().decode(Uint8Array.fromBase64(String(text ?? "")));

/** Returns the range of all keys with a prefix. Its last byte must not be the highest possible. */
export function etcdPrefix(prefix: string): { key: string; range_end: string } {
  const end = new TextEncoder().encode(prefix);
  end[end.length - 1]!++;
  return { key: toEtcd(prefix), range_end: end.toBase64() };
}

/**
 * A local copy of all keys with a prefix, or in a range. `follow` may be called again after it
 * fails.
 */
export class EtcdMirror {
  readonly entries: Map<string, EtcdEntry> = new Map();
  readonly #client: EtcdClient;
  readonly #range: EtcdRange;
  #revision: number | undefined;
  /** The length of all keys and values. */
  #size = 0;

  /** The mirror is empty until `follow` is called. */
  constructor(client: EtcdClient, keys: string | EtcdRange) {
    this.#client = client;
    this.#range = typeof keys === "string" ? etcdPrefix(keys) : keys;
  }

  /** The store revision that the copy reflects. Undefined before the first listing. */
  get revision(): number | undefined {
    return this.#revision;
  }

  /** Calls `told` whenever etcd has confirmed or changed the copy, until the signal aborts. */
  async follow(told: () => void, signal: AbortSignal): Promise<void> {
    while (true) {
      if (this.#revision === undefined || !await this.#matchesStore(signal)) {
        await this.#list(signal);
      }
      told();
      const request = { ...this.#range, start_revision: `${this.#revision! + 1}` };
      for await (
        const { events, canceled, progress, ...more } of this.#client.watch(request, signal)
      ) {
        if (canceled) {
          this.#revision = undefined;
          if (more.compact_revision !== undefined) break;
          const why = more.cancel_reason ?? "the watch was cancelled";
          throw new MycnetError("link_lost", `etcd at ${this.#client.endpoint} returned: ${why}`);
        }
        if (progress !== undefined) this.#revision = progress;
        if (events.length === 0) continue;
        for (const { type, kv } of events) {
          const entry = entryOf(kv);
          if (type === "DELETE") this.#delete(entry.key);
          else this.#set(entry);
        }
        // The header's revision runs ahead while the watch catches up.
        this.#revision = revisionOf({ revision: events.at(-1).kv.mod_revision });
        told();
      }
    }
  }

  /**
   * True if the copy matches the store at the copy's revision. The store may have been replaced
   * since.
   */
  async #matchesStore(signal: AbortSignal): Promise<boolean> {
    const latest = [...this.entries.values()].reduce<EtcdEntry | undefined>(
      (a, b) => a !== undefined && a.revision > b.revision ? a : b,
      undefined,
    );
    const request = {
      ...this.#range,
      revision: `${this.#revision}`,
      limit: "1",
      sort_order: "DESCEND",
      sort_target: "MOD",
    };
    try {
      const { count = 0, kvs: [kv] = [] } = await this.#client.call("kv/range", request, signal);
      return Number(count) === this.entries.size &&
        JSON.stringify(kv && entryOf(kv)) === JSON.stringify(latest);
    } catch (error) {
      // The revision was compacted, or is in the future of a replaced store.
      if (isRevisionGone(error)) return false;
      throw error;
    }
  }

  async #list(signal: AbortSignal): Promise<void> {
    // The copy has no revision until the whole listing has succeeded.
    this.#clear();
    let revision: number | undefined;
    for await (const page of this.#client.pages(this.#range, signal)) {
      for (const kv of page.kvs) this.#set(entryOf(kv));
      revision = page.revision;
    }
    this.#revision = revision;
  }

  #clear(): void {
    this.#revision = undefined;
    this.#size = 0;
    this.entries.clear();
  }

  #delete(key: string): void {
    const former = this.entries.get(key);
    if (former !== undefined) this.#size -= key.length + former.value.length;
    this.entries.delete(key);
  }

  /**
   * @throws `too_large` beyond the size limit of a listing, because changes could grow the copy
   * without bound.
   */
  #set(entry: EtcdEntry): void {
    this.#delete(entry.key);
    this.entries.set(entry.key, entry);
    this.#size += entry.key.length + entry.value.length;
    if (this.#size <= maxAnswerBytes) return;
    this.#clear();
    throw new MycnetError("too_large", `the watched keys exceed ${maxAnswerBytes} bytes`);
  }
}

/** @throws if the header has no valid revision, because watching from it would fail forever. */
function revisionOf(header: Answer): number {
  const revision = Number(header?.revision);
  if (Number.isSafeInteger(revision) && revision > 0) return revision;
  throw new MycnetError(
    "unavailable",
    "the server is not etcd 3.4 or later: check the endpoints option",
  );
}

const entryOf = (kv: Answer): EtcdEntry => ({
  key: fromEtcd(kv.key),
  value: fromEtcd(kv.value),
  createRevision: Number(kv.create_revision ?? 0),
  revision: Number(kv.mod_revision ?? 0),
});

/** The settings of both etcd plugins that may be changed remotely. */
export const etcdRemoteFields: readonly string[] = ["endpoints", "prefix", "ttl"];
