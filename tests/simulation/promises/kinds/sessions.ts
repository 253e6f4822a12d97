/** The kinds of work that start with a call to a session. */
import { z } from "zod";
import { defineSession, defineTable, detached, type Node } from "../../../../mod.ts";
import { type Kind, schemaOf } from "./adapter.ts";

/** A session type whose state is the last input, and the number of calls. */
function sessionOf(name: string, version: number, options = {}) {
  const method = { input: schemaOf(version), output: z.void() };
  const type = defineSession(name, {
    version,
    shards: 1,
    state: z.object({ last: schemaOf(version).optional(), calls: z.int() }),
    methods: { call: method, ring: method, clear: { input: z.void(), output: z.void() } },
    ...options,
  });
  const defaults = { create: () => ({ calls: 0 }), call: record, ring() {}, clear() {} };
  return {
    type,
    host: (node: Node, handlers = {}) => node.host(type, { ...defaults, ...handlers }),
    submit: (node, input, options) => node.session(type, input.id).call(input, options),
  };
}

/** The count makes each call a change, so that a feed shows a call that was repeated. */
function record(input, { state }): void {
  state.last = input;
  state.calls++;
}

export const sessionCall: Kind = {
  name: "session call",
  guarantee: "at least once",
  define(name, version) {
    const { host, submit } = sessionOf(name, version);
    return {
      serve: (node, run) =>
        host(node, { call: (input, context) => run(input).then(() => record(input, context)) }),
      submit,
    };
  },
};

export const tableOperation: Kind = {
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
};

export const timer: Kind = {
  name: "timer",
  maxBytes: 4000,
  guarantee: "at least once",
  isStored: true,
  define(name, version) {
    const { type, host, submit } = sessionOf(name, version);
    return {
      serve: (node, run) =>
        host(node, {
          call(input, { setTimer }) {
            setTimer("ring", { method: "ring", input, after: "1s" });
            input.details.text = "changed after setTimer";
          },
          ring: run,
          clear: (_, { clearTimer }) => void clearTimer("ring"),
        }),
      submit,
      async submitAndCancel(node, input) {
        await submit(node, input, {});
        await node.session(type, input.id).clear();
      },
    };
  },
};

export const feedConsumer: Kind = {
  name: "feed consumer",
  guarantee: "at least once",
  isStored: true,
  define(name, version) {
    const { type, host, submit } = sessionOf(name, version, { history: "1h" });
    let consumer: AsyncDisposable;
    return {
      serve(node, run) {
        host(node);
        consumer = node.follow(type, "copy", async (changes) => {
          for (const { state } of changes) await run(state.last);
        });
      },
      submit,
      async submitAndCancel(node, input) {
        const disposed = consumer[Symbol.asyncDispose]();
        await submit(node, input, {});
        await disposed;
      },
    };
  },
};
