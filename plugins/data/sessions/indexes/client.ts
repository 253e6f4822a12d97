/** The queries that a program makes: `node.sessions(type).index(name, conditions)`. */
import {
  abortedError,
  anySignal,
  backOff,
  callCancellation,
  CancellableIterator,
  codeOf,
  didYouMean,
  type Host,
  indexLimits,
  type IndexPage,
  type IndexPageOptions,
  type IndexQuery,
  type IndexWatchOptions,
  invalidOption,
  MycnetError,
  onAbort,
  oneOf,
  option,
  type OptionRules,
  parseDuration,
  type ReplicationLog,
  type SessionDefinition,
  type SessionEntry,
  type SessionQueryOptions,
  validateStrictly,
} from "../../../../core/mod.ts";
import { entryOf } from "../requests/listing.ts";
import { inVersion } from "../requests/state_conversion.ts";
import {
  ownQuery,
  type QueryAdmission,
  type QueryRequest,
} from "../../shards/queries/query_admission.ts";
import type { OpenShards } from "../../shards/requests/type_shards.ts";
import { cursorOf, entriesFor, rangeAfter } from "./conditions.ts";
import { LiveQueries } from "./live_queries.ts";
import { queryPage } from "./pages.ts";
import type { EntriesInput, IndexHosts, PageInput } from "./requests.ts";
import { type IndexSpec, labelOf, specsOf } from "./spec.ts";

export const defaultLimit = 100;
const defaultTimeoutMs = 30_000;
const retries = { initial: 20, cap: 1000, least: 0.5 };

const countRules: OptionRules<SessionQueryOptions> = {
  timeout: option.duration,
  signal: option.signal,
};
const firstRules = { ...countRules, order: oneOf(["asc", "desc"]) };
const watchRules: OptionRules<IndexWatchOptions> = {
  ...firstRules,
  limit: {
    expected: `an integer from 1 to ${indexLimits.pageItems}`,
    accepts: (it) => option.count.accepts(it) && Number(it) <= indexLimits.pageItems,
  },
};
const pageRules: OptionRules<IndexPageOptions> = { ...watchRules, after: option.string };

/** The dependencies of {@linkcode IndexClient}. */
export interface IndexClientDependencies {
  readonly host: Host;
  readonly log: ReplicationLog;
  readonly open: OpenShards<IndexHosts>;
  readonly admission: QueryAdmission;
  /** Aborts when the plugin stops. */
  readonly signal: AbortSignal;
}

/** Returns the request for a page. @throws `invalid_argument` for a malformed cursor. */
export function pageInputOf(entries: EntriesInput, options: IndexPageOptions): PageInput {
  const { order, limit = defaultLimit, after } = options;
  const isBackward = order === "desc";
  const range = after === undefined ? entries.range : rangeAfter(entries, after, isBackward);
  return { ...entries, range, isBackward, limit };
}

/** Returns an index of a definition. @throws `invalid_argument`. */
export function declaredSpec(definition: SessionDefinition, name: string): IndexSpec {
  const specs = specsOf(definition);
  const spec = specs.find((it) => it.name === name);
  if (spec === undefined) {
    const hint = didYouMean(String(name), specs.map((it) => it.name));
    throw invalidOption("index", `${definition.name} declares no index "${String(name)}"${hint}`);
  }
  return spec;
}

/** Creates the queries of all types. */
export class IndexClient {
  readonly #dependencies: IndexClientDependencies;
  readonly #live = new Map<string, LiveQueries>();

  constructor(dependencies: IndexClientDependencies) {
    this.#dependencies = dependencies;
  }

  /** See `IndexedSessions.index`. */
  query(
    definition: SessionDefinition,
    name: string,
    conditions: object,
    partition?: string,
  ): IndexQuery {
    const spec = declaredSpec(definition, name);
    const entries = { ...entriesFor(definition.name, spec, conditions), partition };
    const label = labelOf(definition.name, spec);
    const page = async (options: IndexPageOptions): Promise<IndexPage<unknown>> => {
      const input = pageInputOf(entries, options);
      return await this.#run(definition, `queries of ${label}`, options, async (hosts) => {
        const { sessions: stored, next } = await queryPage(hosts, input, spec.unique);
        const sessions = await inVersion(hosts, spec.stateVersion, stored);
        return {
          items: sessions.map((it) => entryOf(definition, it)),
          next: next && cursorOf(spec.signature, next),
        };
      });
    };
    return {
      async page(options = {}) {
        validateStrictly("page", options, pageRules);
        return await page(options);
      },
      async first(options = {}) {
        validateStrictly("first", options, firstRules);
        return (await page({ ...options, limit: 1 })).items[0];
      },
      count: async (options = {}) => {
        validateStrictly("count", options, countRules);
        const answers = await this.#run(
          definition,
          `counts of ${label}`,
          options,
          (hosts) => hosts.askHosts(hosts.shardsOf(partition), "count", () => entries),
        );
        return answers.reduce((sum, it) => sum + it.result, 0);
      },
      watch: (options = {}) => {
        validateStrictly("watch", options, watchRules);
        return this.#watch(definition, pageInputOf(entries, options), options);
      },
    };
  }

  /** Runs a query once it is admitted. */
  #run<T>(
    { name }: SessionDefinition,
    kind: string,
    { timeout, signal }: SessionQueryOptions,
    ask: (hosts: IndexHosts) => Promise<T>,
  ): Promise<T> {
    const query = ownQuery(kind, parseDuration(timeout ?? defaultTimeoutMs), signal);
    return this.#dependencies.admission.run(
      query,
      async ({ leftMs }) => await ask(await this.#open(name, query, leftMs)),
    );
  }

  /** Waits for the type's first host, because the programs of a new cluster start in any order. */
  async #open(name: string, query: QueryRequest, timeoutMs: number): Promise<IndexHosts> {
    const { host, open, signal: stopped } = this.#dependencies;
    const { signal } = query;
    const untilMs = host.now() + timeoutMs;
    for (let failures = 0;; failures++) {
      try {
        return await open(name, { signal, timeoutMs, query });
      } catch (error) {
        if (codeOf(error) !== "not_found" || host.now() >= untilMs) throw error;
      }
      await backOff(host, retries, failures, anySignal(stopped, signal));
      if (signal?.aborted) throw abortedError(signal);
      if (stopped.aborted) throw stopping();
      timeoutMs = Math.max(0, Math.ceil(untilMs - host.now()));
    }
  }

  #watch(
    definition: SessionDefinition,
    input: PageInput,
    { timeout, signal }: SessionQueryOptions,
  ): AsyncIterableIterator<SessionEntry<unknown>[]> {
    const timeoutMs = parseDuration(timeout ?? defaultTimeoutMs);
    const { signal: stopped } = this.#dependencies;
    const ended = new AbortController();
    const pages = this.#follow(definition.name, input, timeoutMs, ended.signal);
    const listeners = new DisposableStack();
    const end = (reason?: unknown): Promise<void> => {
      ended.abort(reason);
      listeners.dispose();
      return pages.return(undefined).then(() => {}, () => {});
    };
    const listen = (): void => {
      const call = listeners.use(callCancellation(this.#dependencies.host)).signal;
      listeners.use(onAbort(call, () => end(abortedError(call))));
      listeners.use(onAbort(stopped, () => end(stopping())));
      if (signal !== undefined) listeners.use(onAbort(signal, () => end(abortedError(signal))));
    };
    let hasStarted = false;
    return new CancellableIterator({
      async next() {
        if (!hasStarted) listen();
        hasStarted = true;
        if (signal?.aborted) throw abortedError(signal);
        ended.signal.throwIfAborted();
        const { done, value } = await pages.next();
        return done ? { done } : { value: value.map((it) => entryOf(definition, it)) };
      },
      close: () => end(),
    });
  }

  async *#follow(
    type: string,
    ...query: Parameters<LiveQueries["follow"]>
  ): ReturnType<LiveQueries["follow"]> {
    const { host, log, open } = this.#dependencies;
    const live = this.#live.getOrInsertComputed(type, () => {
      return new LiveQueries({
        host,
        type,
        open: (options) => open(type, options),
        routes: () => log.routes(type),
      });
    });
    yield* live.follow(...query);
  }
}

function stopping(): MycnetError {
  return new MycnetError("closed", "this node is stopping or reloading");
}
