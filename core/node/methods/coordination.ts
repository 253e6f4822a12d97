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
  type Schema,
  type SharedStores,
  sharedStores,
  spores,
  type StoreOwner,
  validateStrictly,
} from "../../mod.ts";

/** Implements `node.lock`. */
export function acquireLock(
  context: MethodContext,
  name: string,
  options: LockOptions,
): Promise<Lock> {
  validateStrictly("node.lock", options, rules.lock);
  requirePlugin(context, "node.lock", locks, "mycnet.locks");
  const contender = contenderOf(context, context.node.get(coordination));
  return context.node.get(locks).lock(contender, name, options);
}

/** Implements `node.elect`. */
export function standForElection(
  context: MethodContext,
  name: string,
  run: (leadership: Leadership) => unknown,
): Candidacy {
  checkArgument(typeof run === "function", "elect", "the callback must be a function");
  requirePlugin(context, "node.elect", locks, "mycnet.locks");
  void context.node.get(coordination); // Throws if there is none.
  let candidate: Candidacy | undefined;
  const registration = context.program.with(coordination, (engine) => {
    candidate = context.node.get(locks).elect(contenderOf(context, engine), name, run);
    return candidate;
  });
  return {
    ...registration,
    get elected() {
      return candidate?.elected ?? false;
    },
  };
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
  let job: CronJob | undefined;
  const registration = context.program.with(coordination, (engine) => {
    const contender = contenderOf(context, engine);
    job = context.node.get(cron).schedule(contender, name, pattern, options, handler);
    return job;
  });
  return {
    ...registration,
    name,
    get next() {
      return job?.next;
    },
  };
}

/** Returns the node as the owner of its stores. */
export function storeOwner(
  get: <T>(capability: Capability<T>) => T,
  isStopping: () => boolean,
): StoreOwner {
  return { coordination: () => get(coordination), spores: () => get(spores), isStopping };
}

/** Implements `node.presence`. */
export function openPresence<S extends Schema<unknown, unknown>>(
  context: MethodContext,
  stores: SharedStores | undefined,
  topic: string,
  schema: S,
): Presence<S> {
  const { node, lifecycle } = context;
  const isSchema = schema?.["~standard"] !== undefined;
  checkArgument(isSchema, "presence", "the second argument must be the schema of the values");
  requirePlugin(context, "node.presence", sharedStores, "mycnet.stores");
  if (stores === undefined) {
    throw new MycnetError("plugin_missing", "node.presence needs the mycnet.stores plugin");
  }
  const owner = storeOwner(node.get, () => lifecycle.stopStarted);
  return stores.presence({ ...owner, id: node.id }, topic, schema);
}

function contenderOf({ node, lifecycle }: MethodContext, engine: Coordination): Contender {
  return { engine, owner: node.id, drains: () => lifecycle.drainStarted };
}
