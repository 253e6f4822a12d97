/**
 * Plugins and a host as users of the first release wrote them. The file compiles against that
 * release too. tests/upgrade/plugins_test.ts runs it.
 */
import { type ServiceLayer, serviceLayer } from "@mycnet/runtime";
import {
  adminRoutes,
  bulk,
  type Capability,
  capability,
  createHost,
  definePlugin,
  delivery,
  identity,
  live,
  type LogSink,
  memberStates,
  messenger,
  nodeControl,
  peers,
  type Plugin,
  providePlugin,
  type Resolved,
  type Store,
  store,
  type Taken,
} from "@mycnet/runtime/plugin";
import { z } from "zod";

const config = z.strictObject({});

/** The token under which a test moves the built-in provider that a plugin here wraps. */
export function inner<T>({ id }: Capability<T>): Capability<T> {
  return capability(`inner.${id}`);
}

/** A store with private state. */
export class MapStore {
  readonly id = "map";
  readonly #files = new Map<string, Uint8Array>();

  read(name: string): Promise<Uint8Array | undefined> {
    return Promise.resolve(this.#files.get(name)?.slice());
  }

  write(name: string, bytes: Uint8Array): Promise<void> {
    return Promise.resolve(void this.#files.set(name, new Uint8Array(bytes)));
  }

  append(name: string, bytes: Uint8Array): Promise<void> {
    const before = this.#files.get(name) ?? new Uint8Array(0);
    const after = new Uint8Array(before.length + bytes.length);
    after.set(before);
    after.set(bytes, before.length);
    return this.write(name, after);
  }

  sync(): Promise<void> {
    return Promise.resolve();
  }

  remove(name: string): Promise<void> {
    return Promise.resolve(void this.#files.delete(name));
  }

  list(): Promise<readonly string[]> {
    return Promise.resolve([...this.#files.keys()].sort());
  }
}

export function storePlugin(files: MapStore): Plugin<Store> {
  return providePlugin("map", store, files);
}

/** A host without `processorTime`. Each node needs its own, because a host carries its events. */
export function ownHost(log?: LogSink) {
  const real = createHost({ log });
  const { now, wallTime, random, randomBytes, id, after, every, sleep, barrier, emit, on } = real;
  return {
    now: now.bind(real),
    wallTime: wallTime.bind(real),
    random: random.bind(real),
    randomBytes: randomBytes.bind(real),
    id: id.bind(real),
    after: after.bind(real),
    every: every.bind(real),
    sleep: sleep.bind(real),
    barrier: barrier.bind(real),
    emit: emit.bind(real),
    on: on.bind(real),
    log: real.log,
  };
}

const serviceNeeds = { it: inner(serviceLayer) };

const servicesWrapper: Plugin<ServiceLayer> = definePlugin({
  name: "services-wrapper",
  summary: "Delegates.",
  provides: serviceLayer,
  needs: serviceNeeds,
  config,
  setup({ needs }) {
    const { it }: Resolved<typeof serviceNeeds> = needs;
    return {
      serve: (definition, handlers, options) => it.serve(definition, handlers, options),
      client: (definition, options) => it.client(definition, options),
      use: (middleware) => it.use(middleware),
      route: (service, options) => it.route(service, options),
      list: () => it.list().map(({ service, nodes }) => ({ service, nodes })),
      records: () => it.records(),
      appears: (service, options) => it.appears(service, options),
      call: (...args) => it.call(...args),
      stream: (...args) => it.stream(...args),
    };
  },
});

/** Replacements for the parts of a node, each with only the members of the first release. */
export const wrappers: readonly Plugin<unknown>[] = [
  servicesWrapper,
  definePlugin({
    name: "identity-wrapper",
    summary: "Delegates.",
    provides: identity,
    needs: { it: inner(identity) },
    config,
    setup: ({ needs: { it } }) => ({
      self: it.self,
      credentials: it.credentials,
      onCredentials: (changed) => it.onCredentials(changed),
      sign: (bytes) => it.sign(bytes),
      verify: (bytes, proof) => it.verify(bytes, proof),
    }),
  }),
  definePlugin({
    name: "peers-wrapper",
    summary: "Delegates, but has no link to its own node.",
    provides: peers,
    needs: { it: inner(peers), identity },
    config,
    setup: ({ needs: { it, identity: { self } } }) => ({
      list: () => it.list(),
      get: (id) => it.get(id),
      link: (id, use) => id === self.id ? undefined : it.link(id, use),
      links: () => it.links(),
      connect: (target, options) =>
        target === self.id ? Promise.reject(new Error("unknown")) : it.connect(target, options),
      learn: (hint) => it.learn(hint),
      handle: (type, handler) => it.handle(type, handler),
      acks: (handler) => it.acks(handler),
      disconnect: (id, reason) => it.disconnect(id, reason),
    }),
  }),
  definePlugin({
    name: "delivery-wrapper",
    summary: "Delegates.",
    provides: delivery,
    needs: { it: inner(delivery) },
    config,
    setup: ({ needs: { it } }) => ({
      send: (...args) => it.send(...args),
      receive: (receiver: (message: Parameters<Parameters<typeof it.receive>[0]>[0]) => Taken) =>
        it.receive(receiver),
      retryUnhandled: () => it.retryUnhandled(),
      waiting: () => it.waiting(),
    }),
  }),
  definePlugin({
    name: "messenger-wrapper",
    summary: "Delegates.",
    provides: messenger,
    needs: { it: inner(messenger) },
    config,
    setup: ({ needs: { it } }) => ({
      send: (...args) => it.send(...args),
      request: (...args) => it.request(...args),
      broadcast: (...args) => it.broadcast(...args),
      scatter: (...args) => it.scatter(...args),
      quorum: (...args) => it.quorum(...args),
      handle: (name, handler) => it.handle(name, handler),
    }),
  }),
  definePlugin({
    name: "bulk-wrapper",
    summary: "Delegates.",
    provides: bulk,
    needs: { it: inner(bulk) },
    config,
    setup: ({ needs: { it } }) =>
      Promise.resolve(Object.freeze({ send: it.send.bind(it), handle: it.handle.bind(it) })),
  }),
  definePlugin({
    name: "control-wrapper",
    summary: "Delegates.",
    provides: nodeControl,
    needs: { it: inner(nodeControl) },
    config,
    setup: ({ needs: { it } }) => ({
      runtimeVersion: it.runtimeVersion,
      startedAt: it.startedAt,
      get ready() {
        return it.ready;
      },
      get leaving() {
        return it.leaving;
      },
      health: () => it.health(),
      metrics: () => it.metrics(),
      plugins: () => it.plugins(),
      join: (seeds) => it.join(seeds),
      leave: (reason) => it.leave(reason),
    }),
  }),
];

/** Sends a request to the route group of a path, as an admin endpoint of one's own does. */
export const router = capability<(path: string, request: Request) => Promise<Response>>("router");

export const routerPlugin: Plugin<unknown> = definePlugin({
  name: "router",
  summary: "Reads route groups and contributes member states.",
  provides: router,
  needs: { groups: live(adminRoutes) },
  config,
  setup({ needs, contribute }) {
    contribute(memberStates, { stateOf: (id) => id === "ghost" ? "suspect" : undefined });
    return async (path, request) =>
      await [...needs.groups].find((it) => it.path === path)!.fetch(request);
  },
});
