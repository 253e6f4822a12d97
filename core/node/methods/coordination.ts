/** The methods of `Node` that rest on a coordination plugin: locks, elections, cron and stores. */
import { checkArgument } from "../arguments.ts";
import * as rules from "../option_rules.ts";
import { type MethodContext, requirePlugin } from "./context.ts";
import {
  type Candidacy,
  type Capability,
  type Contender,
  type Coordination,
  coordination,
  cron,
  type CronContext,
  type CronJob,
  type CronOptions,
  type Leadership,
  type Lock,
  type LockOptions,
  locks,
  MycnetError,
  type Presence,
  raceTimeout,
  type Schema,
  type SharedStores,
  sharedStores,
  spores,
  type StoreOptions,
  type StoreOwner,
  tableUsed,
  validateStrictly,
} from "../../mod.ts";
import { Attachment } from "../program.ts";
import { RunningHandlers } from "../running_handlers.ts";

/** Implements `node.lock`. */
export function acquireLock(
  context: MethodContext,
  name: string,
  options: LockOptions,
): Promise<Lock> {
  validateStrictly("node.lock", options, rules.lock);
  requirePlugin(context, "node.lock", locks, "mycnet.locks");
  context.program.relyOn(locks, "locks");
  context.program.relyOn(coordination, "locks");
  context.host.emit(tableUsed, `lock/${name}`);
  const contender = contenderOf(context, context.node.get(coordination));
  return context.node.get(locks).lock(contender, name, options);
}

/**
 * Implements `node.elect`.
 * @param handlers given if the callback runs handlers, which a stop ends in its `work` stage.
 */
export function standForElection(
  context: MethodContext,
  name: string,
  run: (leadership: Leadership) => unknown,
  handlers?: RunningHandlers,
): Candidacy {
  checkArgument(typeof run === "function", "elect", "the callback must be a function");
  requirePlugin(context, "node.elect", locks, "mycnet.locks");
  void context.node.get(coordination); // Throws if there is none.
  context.program.relyOn(locks, "elections");
  context.program.relyOn(coordination, "elections");
  context.host.emit(tableUsed, `election/${name}`);
  let candidate: Candidacy | undefined;
  let attachment: Attachment | undefined;
  const registration = context.program.with(coordination, (engine) => {
    if (context.lifecycle.drainStarted) return;
    candidate = context.node.get(locks).elect(contenderOf(context, engine), name, run);
    attachment = new Attachment(candidate);
    return attachment;
  });
  const withdraw = async (): Promise<void> => await attachment?.[Symbol.asyncDispose]();
  const holder = context.program.hold({
    stage: "last",
    holdings: () => [],
    async handOver({ operation, timeoutMs }) {
      const mustWait = operation === "drain" || candidate?.elected === true;
      const withdrawn = withdraw().catch(() => {}); // The node's cleanup reports a failure.
      if (mustWait) await raceTimeout(context.host, timeoutMs, withdrawn, () => {});
    },
  });
  const ofHandlers = handlers && context.program.hold(handlers.holder(withdraw));
  return {
    get elected() {
      return candidate?.elected ?? false;
    },
    [Symbol.asyncDispose]: () => disposeAll(registration, holder, ofHandlers),
  };
}

async function disposeAll(...all: (AsyncDisposable | undefined)[]): Promise<void> {
  await Promise.all(all.map((it) => it?.[Symbol.asyncDispose]()));
}

/** Implements `node.cron`. */
export function scheduleCronJob(
  context: MethodContext,
  name: string,
  pattern: string,
  options: CronOptions,
  handler: (run: CronContext) => unknown,
): CronJob {
  checkArgument(
    typeof handler === "function",
    "cron",
    "the last argument must be the handler function",
  );
  validateStrictly<CronOptions>("node.cron", options, rules.cron);
  requirePlugin(context, "node.cron", cron, "mycnet.cron");
  void context.node.get(coordination); // Throws if there is none.
  context.program.relyOn(cron, "cron jobs");
  context.program.relyOn(coordination, "cron jobs");
  let job: CronJob | undefined;
  const handlers = new RunningHandlers();
  const tracked = handlers.track(handler);
  let attachment: Attachment | undefined;
  const registration = context.program.with(coordination, (engine) => {
    const contender = contenderOf(context, engine);
    job = context.node.get(cron).schedule(contender, name, pattern, options, tracked);
    attachment = new Attachment(job);
    return attachment;
  });
  const holder = context.program.hold(handlers.holder(() => attachment?.[Symbol.asyncDispose]()));
  return {
    name,
    get next() {
      return job?.next;
    },
    [Symbol.asyncDispose]: () => disposeAll(registration, holder),
  };
}

/** Returns the node as the owner of its stores. */
export function storeOwner(
  get: <T>(capability: Capability<T>) => T,
  isStopping: () => boolean,
): StoreOwner {
  return { coordination: () => get(coordination), spores: () => get(spores), isStopping };
}

/** Keeps reloads from stopping the engine of a store's tier. */
export function relyOnStores(context: MethodContext, { tier }: StoreOptions): void {
  requirePlugin(context, "node.store", sharedStores, "mycnet.stores");
  context.program.relyOn(sharedStores, "shared stores");
  context.program.relyOn(tier === "latent" ? spores : coordination, "shared stores");
}

/** Implements `node.presence`. */
export function openPresence<S extends Schema<unknown, unknown>>(
  context: MethodContext,
  stores: SharedStores | undefined,
  topic: string,
  schema: S,
): Presence<S> {
  const { node, program, lifecycle } = context;
  const isSchema = schema?.["~standard"] !== undefined;
  checkArgument(isSchema, "presence", "the second argument must be the schema of the values");
  requirePlugin(context, "node.presence", sharedStores, "mycnet.stores");
  if (stores === undefined) {
    throw new MycnetError("plugin_missing", "node.presence needs the mycnet.stores plugin");
  }
  program.relyOn(sharedStores, "presence");
  program.relyOn(spores, "presence");
  const owner = storeOwner(node.get, () => lifecycle.stopStarted);
  return stores.presence({ ...owner, id: node.id }, topic, schema);
}

/** Checks the arguments of `node.store`. @throws `invalid_argument`. */
export function checkStoreArguments(schema: Schema<unknown, unknown>, options: StoreOptions): void {
  checkArgument(
    schema?.["~standard"] !== undefined,
    "store",
    "the second argument must be the schema of the values",
  );
  validateStrictly<rules.AnyStoreOptions>("node.store", options, rules.store);
  const { bound } = options as rules.AnyStoreOptions;
  checkArgument(
    !bound || options.tier === "latent",
    "store",
    '"bound" needs { tier: "latent" }; to expire a key, write it with a ttl',
  );
  if (!["primary", "latent"].includes(options.tier ?? "primary")) {
    throw new MycnetError("invalid_argument", 'tier: must be "primary" or "latent"');
  }
}

function contenderOf({ node, lifecycle }: MethodContext, engine: Coordination): Contender {
  return { engine, owner: node.id, drains: () => lifecycle.drainStarted };
}
