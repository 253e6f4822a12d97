/** A user's plugin that does all that a program does. It has only public imports. */
import { z } from "zod";
import {
  bulk,
  capability,
  coordination,
  cron,
  definePlugin,
  locks,
  maybe,
  messenger,
  nodeControl,
  queues,
  replication,
  type Scope,
  services,
  sessions,
  settings,
  topics,
  workflows,
} from "../../../plugin.ts";

const needs = {
  bulk,
  coordination,
  cron,
  locks,
  messenger,
  nodeControl,
  queues,
  replication: maybe(replication),
  services,
  sessions,
  settings,
  topics,
  workflows,
};

/** The plugin's capabilities under the names of the methods of `Node`, so that tests fit both. */
function methodsOf({ needs, own }: Scope<unknown, typeof needs>) {
  const { bulk, cron, locks, messenger, queues, services, sessions, topics, workflows } = needs;
  const { id } = needs.settings;
  const drains = () => needs.nodeControl.draining;
  const contender = { engine: needs.coordination, owner: id, drains };
  return {
    id,
    serve: (...args) => own(services.serve(...args)),
    use: (middleware) => own(services.use(middleware)),
    client: services.client,
    handle: (...args) => own(messenger.handle(...args)),
    send: messenger.send,
    request: messenger.request,
    bulk: { send: bulk.send, handle: (...args) => own(bulk.handle(...args)) },
    subscribe: async (...args) => own(await topics.subscribe(...args)),
    publish: topics.publish,
    host: (definition, ...args) =>
      own(("workflow" in definition ? workflows : sessions).host(definition, ...args)),
    session: sessions.session,
    table: sessions.table,
    sessions: sessions.all,
    follow: (...args) => own(sessions.follow(...args)),
    work: (...args) => own(queues.work(...args)),
    queue: queues.queue,
    workflow: workflows.run,
    cron: (...args) => own(cron.schedule(contender, ...args)),
    lock: (name, options = {}) => locks.lock(contender, name, options),
    elect: (...args) => own(locks.elect(contender, ...args)),
    hostRegion: (...args) => own(needs.replication.hostRegion(...args)),
  };
}

export type PluginMethods = ReturnType<typeof methodsOf>;
type Register = (methods: PluginMethods) => unknown;

export const application = capability<{
  readonly methods: PluginMethods;
  /** Runs `register` now, and in the `setup` of each later instance. */
  register(register: Register): unknown;
}>("application");

export default definePlugin({
  name: "application",
  summary: "Registers and submits work.",
  provides: application,
  needs,
  config: z.strictObject({ setupMs: z.int().default(0) }),
  async setup(scope) {
    if (scope.config.setupMs > 0) await scope.host.sleep(scope.config.setupMs);
    const methods = methodsOf(scope);
    const registered = scope.lasting("registered", (): Register[] => []);
    await Promise.all(registered.map((register) => register(methods)));
    return {
      methods,
      register(register: Register) {
        registered.push(register);
        return register(methods);
      },
    };
  },
});
