// Definitions and handlers in generic functions. It is only type-checked.
import { z } from "zod";
import {
  defineService,
  defineSession,
  defineTable,
  type ErrorSchemas,
  type Handlers,
  type Methods,
  type Node,
  type ServiceDefinition,
  type SessionDefinition,
  type SessionHandlers,
  type SessionMethods,
} from "../../../../mod.ts";

const methods = { close: { input: z.void(), output: z.void() } };

export function withData<T extends z.ZodType>(data: T) {
  const state = z.object({ owner: z.string(), data });
  return defineSession("a", {
    version: 1,
    state,
    methods,
    indexes: { byOwner: { on: ["owner"] } },
  });
}

export function withState<T extends z.ZodType<{ owner: string }>>(state: T) {
  return defineSession("b", {
    version: 1,
    state,
    methods,
    indexes: { byOwner: { on: ["owner"] } },
  });
}

export function serve<M extends Methods, E extends ErrorSchemas>(
  node: Node,
  service: ServiceDefinition<M, E>,
  handlers: Handlers<ServiceDefinition<M, E>>,
) {
  node.serve(service, handlers);
  node.serve<M, E>(service, handlers);
}

export function withMethods<M extends SessionMethods, N extends Methods>(
  own: M,
  ofService: N,
  name: string,
) {
  const state = z.object({ owner: z.string() });
  return [
    defineService("c", { version: 1, methods: ofService }),
    defineService(name, { version: 1, methods: ofService }),
    defineSession("d", { version: 1, state, methods: own }),
    defineSession("e", { version: 1, state, methods: { ...own, ...methods } }),
    defineTable("f", { state, methods: own }),
  ] as const;
}

export function hostAny<D extends SessionDefinition>(
  node: Node,
  type: D,
  handlers: SessionHandlers<D>,
) {
  node.host(type, handlers as never);
  node.host<D>(type, handlers as never);
}

export function use(node: Node) {
  const type = withData(z.int());
  const create = () => ({ owner: "", data: 0 });
  const { host } = node;
  host(type, { create, close() {} });
  node.host(
    // @ts-expect-error The short error is about the definition, and so on this line.
    type,
    { create },
  );
  node.sessions(type).updateMany({ index: "byOwner", where: { owner: "a" } }, (it) => it.data++);
  // @ts-expect-error The owner is a string.
  node.sessions(type).deleteMany({ index: "byOwner", where: { owner: 1 } });
}
