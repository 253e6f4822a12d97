/** A session type whose owner the test chooses, for testing callers without a replication log. */
import { z } from "zod";
import {
  type LogRoutes,
  type ReplicationLog,
  replicationLog,
} from "../../core/contracts/replication_log.ts";
import { services } from "../../core/contracts/services.ts";
import { type Plugin, providePlugin } from "../../core/kernel/plugin.ts";
import {
  notOwner,
  outOfTurn,
  type SessionCall,
  type SessionCallContext,
} from "../../core/kit/session_call.ts";
import { defineSession, type Node, serviceError } from "../../mod.ts";

export const journal = defineSession("journal", {
  version: 1,
  state: z.array(z.string()),
  events: z.string(),
  methods: { add: { input: z.string(), output: z.int() } },
  errors: { Empty: z.object({ key: z.string() }) },
});

/** The hosts of {@linkcode journal}. They share one state, as if replication took no time. */
export class FakeOwners {
  /** A replication log that only has routes, with one shard. */
  readonly plugin: Plugin<ReplicationLog>;
  /** Every attempt that an owner accepted. */
  readonly calls: SessionCall[] = [];
  /** Runs in `add`, after the state has changed. */
  during: ((text: string) => unknown) | undefined;
  readonly #entries = new Map<string, string[]>();
  readonly #answers = new Map<string, number>();
  readonly #listeners = new Set<() => void>();
  #changed = Promise.withResolvers<void>();
  #owner: string | undefined;
  #isLost = false;

  constructor() {
    const routes: LogRoutes = {
      term: () => undefined,
      shards: 1,
      shardOf: () => this.#owner === undefined ? undefined : 0,
      owner: () => this.#owner,
      isLost: () => this.#isLost,
      describe: () => `primary ${this.#owner}`,
      onChange: (listener) => {
        this.#listeners.add(listener);
        return { [Symbol.dispose]: () => void this.#listeners.delete(listener) };
      },
    };
    const log = { routes: () => routes, hosts: () => false } as unknown as ReplicationLog;
    this.plugin = providePlugin("fake-log", replicationLog, log);
  }

  /** Makes a node the owner of all keys. */
  move(owner: string, isLost = false): void {
    this.#owner = owner;
    this.#isLost = isLost;
    for (const listener of [...this.#listeners]) listener();
  }

  /** The entries of a session. */
  entries(key: string): string[] {
    return this.#entries.get(key) ?? this.#entries.set(key, []).get(key)!;
  }

  /** Serves the type on a node. @param isReady false while it refuses calls as a new owner does. */
  host(node: Node, isReady: () => boolean = () => true): AsyncDisposable {
    const check = () => {
      if (this.#owner !== node.id || !isReady()) throw notOwner("not the owner", false);
    };
    const handlers = {
      add: (text: string, context: SessionCallContext) => {
        check();
        if (context.sessionCall.after !== undefined) throw outOfTurn();
        return this.#add(text, context);
      },
      subscribe: ({ after }: { after?: number }, { sessionCall }: SessionCallContext) => {
        check();
        return this.#events(this.entries(sessionCall.key), after);
      },
    };
    return node.with(services, (it) => it.serve(journal, handlers as never));
  }

  async #add(text: string, context: SessionCallContext): Promise<number> {
    const { key, client, sequence, idempotencyKey } = context.sessionCall;
    if (text === "") throw serviceError(journal, "Empty", { key });
    this.calls.push(context.sessionCall);
    const id = idempotencyKey ?? `${client} ${sequence}`;
    if (this.#answers.has(id)) return this.#answers.get(id)!;
    const length = this.entries(key).push(text);
    this.#answers.set(id, length);
    this.#changed.resolve();
    this.#changed = Promise.withResolvers();
    context.ambient.sessions = [...context.sessionCall.chain, `journal/${key}`];
    await this.during?.(text);
    return length;
  }

  async *#events(entries: readonly string[], after = entries.length): AsyncGenerator<object> {
    yield { sequence: after, marker: true };
    while (true) {
      while (after < entries.length) yield { value: entries[after], sequence: ++after };
      await this.#changed.promise;
    }
  }
}
