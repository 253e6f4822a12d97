/** An adapter for each kind of work, so that a promise is written once for all of them. */
import { z } from "zod";
import {
  defineMessage,
  defineQueue,
  defineService,
  defineSession,
  defineTable,
  defineTopic,
  defineWorkflow,
  detached,
  type Node,
} from "../../../mod.ts";

export interface Input {
  id: string;
  details: { text: string };
  /** Only version 2 declares it. */
  added?: string;
}

export interface SubmitOptions {
  readonly timeout?: string;
  readonly signal?: AbortSignal;
  readonly idempotencyKey?: string;
}

/** One named service, queue, topic or the like. */
export interface Adapter {
  /** Registers `run` as the handler, at each start of the server. */
  serve(node: Node, run: (input: Input) => Promise<void>): unknown;
  /** Starts one piece of work. It must pass `input` on before its first `await`. */
  submit(node: Node, input: Input, options: SubmitOptions): Promise<unknown>;
  /** For work that is stored: submits it, and cancels it before it is due. */
  submitAndCancel?(node: Node, input: Input): Promise<unknown>;
}

export interface Kind {
  readonly name: string;
  /** How often accepted work runs if its server crashes. */
  readonly guarantee: "at most once" | "at least once";
  /** Whether work that was accepted outlives its caller. */
  readonly isStored?: boolean;
  /** Whether one sender's work is handled in order, whatever its name. */
  readonly isOrdered?: boolean;
  /** The size of a large input, if its limit is low. */
  readonly maxBytes?: number;
  define(name: string, version: number): Adapter;
}

/** The time limit of handlers that have none by default. */
export const handlerTimeout = "20s";

function schemaOf(version: number) {
  const first = z.object({ id: z.string(), details: z.object({ text: z.string() }) });
  return version === 1 ? first : first.extend({ added: z.string().optional() });
}

function serviceOf(name: string, version: number) {
  const input = schemaOf(version);
  return defineService(name, {
    version,
    methods: { call: { input, output: z.void() }, open: { input, stream: z.null() } },
  });
}

/** A session type whose state is the last input. */
function sessionOf(name: string, version: number, options = {}) {
  const method = { input: schemaOf(version), output: z.void(), timeout: handlerTimeout };
  return defineSession(name, {
    version,
    shards: 1,
    state: z.object({ last: schemaOf(version).optional() }),
    methods: { call: method, ring: method, clear: { input: z.void(), output: z.void() } },
    ...options,
  });
}

const idle = { create: () => ({}), call() {}, ring() {}, clear() {} };

function messageKind(reliability: "best-effort" | "high" | "guaranteed"): Kind {
  const isStored = reliability === "guaranteed";
  return {
    name: `${reliability} message`,
    guarantee: isStored ? "at least once" : "at most once",
    isStored,
    isOrdered: reliability === "guaranteed",
    define(name, version) {
      const message = defineMessage(`custom.${name}`, schemaOf(version));
      return {
        serve: (node, run) => node.handle(message, run),
        submit: (node, input, { timeout, signal }) =>
          node.send("server", message, input, { reliability, ttl: timeout, signal }),
      };
    },
  };
}

export const kinds: readonly Kind[] = [
  {
    name: "service call",
    guarantee: "at most once",
    define(name, version) {
      const service = serviceOf(name, version);
      return {
        serve: (node, run) => node.serve(service, { call: run, async *open() {} }),
        submit: (node, input, options) => node.client(service).call(input, options),
      };
    },
  },
  {
    name: "stream",
    guarantee: "at most once",
    define(name, version) {
      const service = serviceOf(name, version);
      return {
        serve: (node, run) =>
          node.serve(service, {
            call() {},
            async *open(input) {
              await run(input);
              yield null;
            },
          }),
        submit: (node, input, options) =>
          Array.fromAsync(node.client(service).open(input, options)),
      };
    },
  },
  {
    name: "request",
    guarantee: "at most once",
    define(name, version) {
      const message = defineMessage(`custom.${name}`, schemaOf(version), z.null());
      return {
        serve: (node, run) => node.handle(message, (input) => run(input).then(() => null)),
        submit: (node, input, { timeout, signal }) =>
          node.request("server", message, input, { timeout, signal }),
      };
    },
  },
  messageKind("best-effort"),
  messageKind("high"),
  messageKind("guaranteed"),
  {
    name: "topic",
    guarantee: "at most once",
    define(name, version) {
      const topic = defineTopic(name, schemaOf(version));
      return {
        serve: (node, run) => node.subscribe(topic, {}, run),
        submit: (node, input) => node.publish(topic, {}, input),
      };
    },
  },
  {
    name: "transfer",
    guarantee: "at most once",
    define: (name) => ({
      serve: (node, run) =>
        node.bulk.handle(name, async (transfer) => {
          let json = "";
          for await (const chunk of transfer.accept()) json += new TextDecoder().decode(chunk);
          const input = JSON.parse(json);
          await run({ ...input, details: { ...input.details, ...transfer.metadata } });
        }),
      submit(node, input, { signal }) {
        const chunks = [new TextEncoder().encode(JSON.stringify(input))];
        // Chunks are not copied, so only the metadata is an input that the caller may change.
        const metadata = input.details.text.length < 100 ? input.details : {};
        const source = () => ReadableStream.from(chunks);
        return node.bulk.send("server", name, source, { signal, metadata });
      },
    }),
  },
  {
    name: "session call",
    guarantee: "at least once",
    define(name, version) {
      const type = sessionOf(name, version);
      return {
        serve: (node, run) =>
          node.host(type, {
            ...idle,
            async call(input, { state }) {
              await run(input);
              state.last = input;
            },
          }),
        submit: (node, input, options) => node.session(type, input.id).call(input, options),
      };
    },
  },
  {
    name: "table operation",
    guarantee: "at least once",
    define(name, version) {
      const table = defineTable(name, { version, shards: 1, state: schemaOf(version) });
      const wholeRecords = defineTable(name, { version, shards: 1, state: schemaOf(2) });
      return {
        // A table has no handler, so middleware reports each record that a call has created.
        serve(node, run) {
          node.host(table);
          node.use(async (call, next) => {
            if (call.side !== "server" || call.service !== name) return await next();
            if (call.method !== "insert") return await next();
            const read = () => detached(() => node.table(wholeRecords).get(call.key));
            const before = await read();
            const result = await next();
            const after = await read();
            if (before === undefined && after !== undefined) await run(after);
            return result;
          });
        },
        submit: (node, input, options) => node.table(table).insert(input.id, input, options),
      };
    },
  },
  {
    name: "timer",
    maxBytes: 4000,
    guarantee: "at least once",
    isStored: true,
    define(name, version) {
      const type = sessionOf(name, version);
      return {
        serve: (node, run) =>
          node.host(type, {
            ...idle,
            call(input, { setTimer }) {
              setTimer("ring", { method: "ring", input, after: "1s", attempts: 3 });
              input.details.text = "changed after setTimer";
            },
            ring: async (input) => await run(input),
            clear: (_, { clearTimer }) => void clearTimer("ring"),
          }),
        submit: (node, input, options) => node.session(type, input.id).call(input, options),
        async submitAndCancel(node, input) {
          await node.session(type, input.id).call(input);
          await node.session(type, input.id).clear();
        },
      };
    },
  },
  {
    name: "job",
    guarantee: "at least once",
    isStored: true,
    define(name, version) {
      const input = schemaOf(version);
      const queue = defineQueue(name, { version, input, attempts: 3, timeout: handlerTimeout });
      return {
        serve: (node, run) => node.work(queue, run, { concurrency: 4 }),
        submit: (node, input, { idempotencyKey, ...options }) =>
          node.queue(queue).add(input, { ...options, id: idempotencyKey }),
        async submitAndCancel(node, input) {
          const { id } = await node.queue(queue).add(input, { delay: "1s" });
          await node.queue(queue).cancel(id);
        },
      };
    },
  },
  {
    name: "workflow step",
    guarantee: "at least once",
    isStored: true,
    define(name, version) {
      const flow = defineWorkflow(name, { version, shards: 1, input: schemaOf(version) });
      return {
        serve: (node, run) =>
          node.host(flow, async (input, body) => {
            await body.sleep("first", "1s");
            await body.step("work", () => run(input), { attempts: 3, timeout: handlerTimeout });
          }),
        submit: (node, input, { timeout, signal }) =>
          node.workflow(flow, input.id).start(input, { timeout, signal }),
        async submitAndCancel(node, input) {
          await node.workflow(flow, input.id).start(input);
          await node.workflow(flow, input.id).cancel();
        },
      };
    },
  },
  {
    name: "cron job",
    guarantee: "at least once",
    isStored: true,
    define(name) {
      // A cron job has no caller. Each submitted input stands for the next scheduled time.
      const waiting: Input[] = [];
      const byTime = new Map<number, Input | undefined>();
      let register: () => Disposable;
      let job: Disposable;
      return {
        serve(node, run) {
          const options = { idempotent: true, timeout: handlerTimeout };
          register = () =>
            node.cron(name, "*/5 * * * * *", options, async ({ at }) => {
              if (!byTime.has(+at)) byTime.set(+at, waiting.shift());
              const input = byTime.get(+at);
              if (input !== undefined) await run(input);
            });
          job = register();
        },
        submit: (_node, input) => Promise.resolve(waiting.push(structuredClone(input))),
        async submitAndCancel(_node, input) {
          await using _disposed = job;
          waiting.push(input);
        },
      };
    },
  },
  {
    name: "feed consumer",
    guarantee: "at least once",
    isStored: true,
    define(name, version) {
      const type = sessionOf(name, version, { history: "1h" });
      let consumer: AsyncDisposable;
      return {
        serve(node, run) {
          node.host(type, { ...idle, call: (input, { state }) => void (state.last = input) });
          consumer = node.follow(type, "copy", async (changes) => {
            for (const { state } of changes) await run(state.last);
          }, { timeout: handlerTimeout });
        },
        submit: (node, input, options) => node.session(type, input.id).call(input, options),
        async submitAndCancel(node, input) {
          const disposed = consumer[Symbol.asyncDispose]();
          await node.session(type, input.id).call(input);
          await disposed;
        },
      };
    },
  },
  {
    name: "region call",
    guarantee: "at most once",
    define(name, version) {
      const service = serviceOf(name, version);
      const options = { bytes: 4096, ifLost: "empty", saveOnStop: true } as const;
      return {
        serve: (node, run) =>
          node.hostRegion(name, options, (region) => {
            node.serve(service, {
              async call(input) {
                await run(input);
                await region.update(() => region.bytes[0]++);
              },
              async *open() {},
            });
          }),
        submit: (node, input, options) => node.client(service).call(input, options),
      };
    },
  },
];
