/**
 * A client of etcd 3.4 and later, for whatever a plugin keeps there.
 *
 * It speaks the JSON gateway that every etcd serves beside gRPC: fetch does it all, and
 * a call costs half a millisecond more, which disappears behind the disk that etcd
 * waits for. What gRPC would give besides, many watches on one connection, nobody here
 * has.
 *
 * `call` is the whole of the API. Above it stand the two things that are easily got
 * wrong. A *lease* (`hold`) is lost by the clock of who holds it, whatever a half-open
 * connection pretends. A *mirror* keeps a copy of all keys with a prefix: it lists them
 * once and then follows the changes, and lists anew where it cannot have heard of all:
 * when its revision was compacted, or the store is not the one that it was.
 */
import { resolve } from "node:path";
import { z } from "zod";
import { MycnetError } from "../kernel/errors.ts";
import type { Host } from "../kernel/host.ts";
import { privatePaths } from "../contracts/node.ts";
import type { Needs, Permissions, Scope } from "../kernel/plugin.ts";
import {
  HttpClient,
  httpPermissions,
  maxAnswerBytes,
  neverConnected,
  readSecret,
  serverField,
  tlsFields,
} from "./http_client.ts";

/** Settings of a plugin that works with etcd. */
export const etcdFields = {
  endpoints: z.array(serverField("http://10.0.0.5:2379")).min(1).max(16)
    .default(["http://127.0.0.1:2379"])
    .describe("The members of the etcd cluster; any of them will do."),
  prefix: z.string().regex(/^[\x21-\x7e]*\/$/, "must end with a slash, as /mycnet/")
    .default("/mycnet/").describe("What the keys begin with."),
  username: z.string().min(1).optional().describe("Who this is, where etcd asks."),
  passwordPath: z.string().optional().describe("The file that holds the user's password."),
  passwordEnv: z.string().min(1).optional().describe("Or the variable that does."),
  ...tlsFields,
};

/** What {@linkcode etcdFields} says. */
export type EtcdConfig = z.output<z.ZodObject<typeof etcdFields>>;

/** What such a plugin touches. */
export function etcdPermissions(config: EtcdConfig): Permissions {
  const { endpoints, passwordPath, passwordEnv, caCertPath, certPath, keyPath } = config;
  return httpPermissions(endpoints, [passwordPath, caCertPath, certPath, keyPath], passwordEnv);
}

/** Makes a client by the settings of a plugin, which keeps its secrets to itself. @throws `config_invalid`. */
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
      "username: it has no password: name the file that holds it in passwordPath",
    );
  };
  if (username !== undefined) await password();
  const http = own(await HttpClient.open(host, config, baseDir));
  const user = username === undefined ? undefined : { name: username, password };
  return new EtcdClient({ host, http, endpoints, user });
}

/** How long one answer may take, in ms. */
const timeoutMs = 5000;
/** A member that has not told how it does after so long counts as missing, in ms. */
const probeMs = 2000;
/** A silent watch may be a dead connection, so it is begun anew after so long, in ms. */
const renewMs = 60_000;
/** What taking a lease back may take, in ms: it ends by itself. */
const revokeMs = 2000;

/** What a client works with. */
export interface EtcdSetup {
  readonly host: Host;
  readonly http: HttpClient;
  /** `http://host:port` of the members, one at least. One that does not answer is followed by the next. */
  readonly endpoints: readonly string[];
  /** Who asks, where etcd wants to know. The password is asked for at each login. */
  readonly user?: { readonly name: string; password(): Promise<string> } | undefined;
}

/** What etcd answered in place of what it was asked for. */
export class EtcdError extends MycnetError {
  /** gRPC's number of it: 5 not found, 7 not permitted, 11 out of range, 16 not logged in ... */
  readonly status: number;

  /** Makes one. */
  constructor(endpoint: string, status: number, said: string) {
    const denied = status === 7 || status === 16 ||
      /permission denied|user name is empty/.test(said);
    super(
      denied ? "permission_denied" : "unavailable",
      `etcd at ${endpoint} says: ${said}` +
        (denied ? " (check username and its password, and grant its role the prefix)" : ""),
    );
    this.status = status;
  }
}

/** One key and its value. */
export interface EtcdEntry {
  readonly key: string;
  readonly value: string;
  /** The store's revision at which it was made. */
  readonly createRevision: number;
  /** The store's revision at which it was last written. */
  readonly revision: number;
}

// deno-lint-ignore no-explicit-any -- what etcd answers is checked where it is used.
type Answer = any;

/** See the head of this file. */
export class EtcdClient {
  readonly #setup: EtcdSetup;
  /** They end when their member is left: one that stands still would only look quiet. */
  readonly #watches = new Set<AbortController>();
  #at: number;
  #token: string | undefined;

  /** Asks nothing yet. */
  constructor(setup: EtcdSetup) {
    this.#setup = setup;
    this.#at = Math.floor(setup.host.random() * setup.endpoints.length);
  }

  /** The member that is asked now. */
  get endpoint(): string {
    const { endpoints } = this.#setup;
    return endpoints[this.#at % endpoints.length]!;
  }

  /**
   * Calls a method, e.g. `"kv/txn"`, with its request as the gateway has it: bytes in
   * base64, large numbers as text. Where a member fails the others are asked, but for a write only
   * if it cannot have arrived.
   * @param ms how long one member may take.
   * @throws {EtcdError} what etcd refuses; `unavailable` or `timeout` when nobody answers.
   */
  async call(
    method: string,
    body: object,
    signal: AbortSignal,
    ms: number = timeoutMs,
  ): Promise<Answer> {
    const isWrite = method.startsWith("kv/") && method !== "kv/range";
    for (let others = this.#setup.endpoints.length - 1;; others--) {
      try {
        return await this.#call(method, body, signal, ms).catch((error) => {
          if (!this.#loggedOut(error)) throw error;
          return this.#call(method, body, signal, ms);
        });
      } catch (error) {
        const goesOn = isWrite ? neverConnected(error) : isOfMember(error);
        if (others === 0 || signal.aborted || !goesOn) throw error;
      }
    }
  }

  /** For each endpoint, the id of the member that answers there; undefined where none does. */
  async answering(signal: AbortSignal): Promise<(string | undefined)[]> {
    const { http, endpoints } = this.#setup;
    const headers = await this.#headers(signal);
    const question = { method: "POST", headers, body: {}, timeoutMs: probeMs, signal } as const;
    const ids = await Promise.all(
      endpoints.map((it) =>
        http.ask({ ...question, url: `${it}/v3/maintenance/status` })
          .then(({ body }) => Object(body).header?.member_id, () => undefined)
      ),
    );
    signal.throwIfAborted();
    return ids;
  }

  /** Follows the changes of keys, as `watch` of the API: what it says, line by line, for a minute. */
  async *watch(request: object, signal: AbortSignal): AsyncGenerator<Answer> {
    const { host, http } = this.#setup;
    const over = new AbortController();
    using _timer = host.after(renewMs * (1 - host.random() / 4), () => over.abort());
    const ended = AbortSignal.any([signal, over.signal]);
    const { endpoint } = this;
    this.#watches.add(over);
    try {
      const lines = http.lines({
        url: `${endpoint}/v3/watch`,
        method: "POST",
        // Without a leader there are no changes to hear of: better be told.
        headers: { ...await this.#headers(signal), "grpc-metadata-hasleader": "true" },
        body: { create_request: request },
        timeoutMs,
        signal: ended,
      });
      for await (const line of lines) yield this.#checked(endpoint, line).result;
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
   * Holds a lease until the signal aborts, and then gives it back.
   * @param ttlMs after how long without this process it ends. etcd counts seconds, two at least.
   * @param use is given the lease's id as soon as there is one, and when it was asked for.
   * @param renewed is told when the lease was asked to be renewed, once it was.
   * @throws what `use` throws, and `link_lost` once the lease has ended.
   */
  async hold(
    ttlMs: number,
    use: (lease: string, askedMs: number) => Promise<void>,
    signal: AbortSignal,
    renewed: (askedMs: number) => void = () => {},
  ): Promise<void> {
    const { host, endpoints } = this.#setup;
    // So that there is time left to ask another member.
    const patienceMs = endpoints.length > 1 ? Math.min(timeoutMs, ttlMs / 4) : timeoutMs;
    let renewedMs = host.now();
    const { ID: lease } = await this.call("lease/grant", { TTL: Math.ceil(ttlMs / 1000) }, signal);
    try {
      await use(lease, renewedMs);
      while (true) {
        await host.sleep(ttlMs / 3 * (1 - host.random() / 4), signal);
        const askedMs = host.now();
        try {
          const { result } = await this.call("lease/keepalive", { ID: lease }, signal, patienceMs);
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
      const { body: answer } = await this.#setup.http.ask({
        url: `${endpoint}/v3/${method}`,
        method: "POST",
        headers: method === "auth/authenticate" ? {} : await this.#headers(signal),
        body,
        timeoutMs: ms,
        signal,
      });
      return this.#checked(endpoint, answer);
    } catch (error) {
      return this.#failed(endpoint, error, signal);
    }
  }

  async #headers(signal: AbortSignal): Promise<Record<string, string>> {
    const { user } = this.#setup;
    if (user === undefined) return {};
    if (this.#token === undefined) {
      const login = { name: user.name, password: await user.password() };
      const { token } = await this.#call("auth/authenticate", login, signal);
      this.#token = String(token);
    }
    return { authorization: this.#token };
  }

  #checked(endpoint: string, answer: Answer): Answer {
    const { header, result, error: failure } = Object(answer);
    if (header === undefined && result === undefined && failure === undefined) {
      throw new EtcdError(endpoint, 2, "nothing that etcd 3.4 or later would: check endpoints");
    }
    const { error } = answer;
    if (error === undefined) return answer;
    // Within a stream the error is an object, else a text with its number beside it.
    const { message = error, grpc_code = answer.code, code = grpc_code } = Object(error);
    throw new EtcdError(endpoint, Number(code) || 2, String(message));
  }

  /** The next member is asked next, where it was this one that failed. */
  #failed(endpoint: string, error: unknown, signal: AbortSignal): never {
    if (signal.aborted || !isOfMember(error) || endpoint !== this.endpoint) throw error;
    this.#at++;
    if (endpoint !== this.endpoint) { for (const watch of this.#watches) watch.abort(); }
    throw error;
  }

  #loggedOut(error: unknown): boolean {
    const out = this.#token !== undefined && error instanceof EtcdError &&
      (error.status === 16 || /invalid auth token/.test(error.message));
    if (out) this.#token = undefined;
    return out;
  }
}

/** True unless every member would have said the same. */
const isOfMember = (error: unknown) => !(error instanceof EtcdError) || error.status === 14;

const lost = (endpoint: string) =>
  new MycnetError("link_lost", `etcd at ${endpoint} has ended the lease`);

/** Bytes as the gateway has them. */
export const toEtcd = (text: string): string => new TextEncoder().encode(text).toBase64();
/** A text that the gateway gave. */
export const fromEtcd = (text: unknown): string =>
  new TextDecoder().decode(Uint8Array.fromBase64(String(text ?? "")));

/** The range of all keys that begin so; the last character must not be the last of all. */
export function etcdPrefix(prefix: string): { key: string; range_end: string } {
  const end = new TextEncoder().encode(prefix);
  end[end.length - 1]!++;
  return { key: toEtcd(prefix), range_end: end.toBase64() };
}

/** A copy of all keys with a prefix. It may be followed again after following broke. */
export class EtcdMirror {
  readonly entries: Map<string, EtcdEntry> = new Map();
  readonly #client: EtcdClient;
  readonly #range: { key: string; range_end: string };
  #revision: number | undefined;
  /** The length of all keys and values. */
  #size = 0;

  /** Empty until it is followed. */
  constructor(client: EtcdClient, prefix: string) {
    this.#client = client;
    this.#range = etcdPrefix(prefix);
  }

  /** Of which revision of the store it is a copy; undefined before the first. */
  get revision(): number | undefined {
    return this.#revision;
  }

  /** Calls `told` whenever etcd has confirmed or changed the copy, until the signal aborts. */
  async follow(told: () => void, signal: AbortSignal): Promise<void> {
    while (true) {
      if (this.#revision === undefined || !await this.#stands(signal)) await this.#list(signal);
      told();
      const request = { ...this.#range, start_revision: `${this.#revision! + 1}` };
      for await (
        const { header, events = [], canceled, ...more } of this.#client.watch(request, signal)
      ) {
        if (canceled) {
          this.#revision = undefined;
          if (more.compact_revision !== undefined) break;
          const why = more.cancel_reason ?? "the watch was cancelled";
          throw new MycnetError("link_lost", `etcd at ${this.#client.endpoint} says: ${why}`);
        }
        if (events.length === 0) continue;
        for (const { type, kv } of events) {
          const entry = entryOf(kv);
          if (type === "DELETE") this.#delete(entry.key);
          else this.#set(entry);
        }
        this.#revision = revisionOf(header);
        told();
      }
    }
  }

  /** True if the store, as it was at the copy's revision, was as the copy is: it may have been replaced since. */
  async #stands(signal: AbortSignal): Promise<boolean> {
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
      // Compacted, or still to come in a store that began anew.
      if (error instanceof EtcdError && error.status === 11) return false;
      throw error;
    }
  }

  async #list(signal: AbortSignal): Promise<void> {
    const { header, kvs = [] } = await this.#client.call("kv/range", this.#range, signal);
    // Until all of it made sense this is a copy of nothing.
    this.#clear();
    for (const kv of kvs) this.#set(entryOf(kv));
    this.#revision = revisionOf(header);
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

  /** @throws `too_large` for more than a list could hold: changes come without end. */
  #set(entry: EtcdEntry): void {
    this.#delete(entry.key);
    this.entries.set(entry.key, entry);
    this.#size += entry.key.length + entry.value.length;
    if (this.#size <= maxAnswerBytes) return;
    this.#clear();
    throw new MycnetError("too_large", `the keys hold more than ${maxAnswerBytes} bytes`);
  }
}

/** @throws for what is none: to ask for the changes since then would fail for ever. */
function revisionOf(header: Answer): number {
  const revision = Number(header?.revision);
  if (Number.isSafeInteger(revision) && revision > 0) return revision;
  throw new MycnetError("unavailable", "this is no etcd 3.4 or later: check endpoints");
}

const entryOf = (kv: Answer): EtcdEntry => ({
  key: fromEtcd(kv.key),
  value: fromEtcd(kv.value),
  createRevision: Number(kv.create_revision ?? 0),
  revision: Number(kv.mod_revision ?? 0),
});
