/**
 * The validation rules for the options of `createNode` and of a node's methods. The plugins apply
 * them too, so that the calls of a user's plugin get the same checks.
 */
import type { Rate } from "@mycnet/protocols/balancing";
import { priorities } from "@mycnet/protocols/frame";
import { reliabilityLevels } from "@mycnet/protocols/negotiation";
import type { AllowedCaller } from "@mycnet/protocols/policy";
import type { ConnectOptions, NodeOptions } from "./config/options.ts";
import {
  type BulkOptions,
  type CallOptions,
  type ClientOptions,
  type CoalesceTimes,
  type CronOptions,
  type DrainOptions,
  type HostSessionOptions,
  type LockOptions,
  type NamedCallOptions,
  nullable,
  objectWith,
  oneOf,
  option,
  type OptionRule,
  type OptionRules,
  type QueryOptions,
  type ReaderOptions,
  type RegionOptions,
  type RemoveOptions,
  type RequestOptions,
  type RollingRestartOptions,
  type RouteOptions,
  type SendOptions,
  type ServeOptions,
} from "../mod.ts";

// Restated, because node.ts and program.ts import this file.
type KnownNode = { readonly id?: unknown; readonly addresses: unknown };

const { boolean, delegated, number, object, signal, string, strings } = option;
const priority = oneOf(priorities);
const balance: OptionRule = {
  expected: "a balancer, or the name of one",
  accepts: (it) => string.accepts(it) || object.accepts(it),
};

/** For `createNode`. */
export const createNode: OptionRules<NodeOptions> = nullable<NodeOptions>({
  defaults: delegated,
  node: delegated,
  plugins: delegated,
  profiles: delegated,
  config: {
    expected: "a path, or false",
    accepts: (it) => it === false || string.accepts(it) || it instanceof URL,
  },
  cwd: { expected: "a path", accepts: (it) => string.accepts(it) || it instanceof URL },
  log: { ...option.function, accepts: (it) => it === false || option.function.accepts(it) },
  logLevel: oneOf(["debug", "info", "warn", "error"]),
  host: object,
  signal,
  standalone: boolean,
  supervised: boolean,
  readyAfter: { expected: "a promise", accepts: (it) => !it || typeof it === "object" },
  watch: boolean,
  adapt: option.function,
  onReload: option.function,
});

/** For `connect`. */
export const connect: OptionRules<ConnectOptions> = {
  operator: option.boolean,
  config: string,
  cwd: string,
  log: option.function,
  plugins: object,
};

// An entry matches whom its keys do not rule out, so a misspelt key would admit every node.
const caller = objectWith<AllowedCaller>({
  types: strings,
  nodes: strings,
  tags: object,
  minTrust: number,
});

const isPlaceCount = (it: unknown): boolean => Number.isSafeInteger(it) && Number(it) >= 1;

/** For `serve`. */
export const serve: OptionRules<ServeOptions> = nullable<ServeOptions>({
  drainTimeoutMs: number,
  allow: {
    expected: 'an array of callers, each with some of "types", "nodes", "tags" and "minTrust"',
    accepts: (it) => (Array.isArray(it) || it instanceof Set) && [...it].every(caller.accepts),
  },
  rate: objectWith<Rate>({ perSecond: number, burst: number }),
  concurrency: {
    expected: "an integer of at least 1, or an object with one for each method that has a limit",
    accepts: (it) =>
      object.accepts(it)
        ? Object.values(it!).every((limit) => limit === undefined || isPlaceCount(limit))
        : isPlaceCount(it),
  },
  check: option.function,
  authorize: option.function,
  requires: delegated,
});

/** For `host`. */
export const host: OptionRules<HostSessionOptions> = {
  allow: serve.allow,
  rate: serve.rate,
  authorize: option.function,
  maxConcurrentTimers: {
    expected: "an integer of at least 1",
    accepts: (it) => Number.isSafeInteger(it) && Number(it) >= 1,
  },
};

/** For `client`. */
export const client: OptionRules<ClientOptions> = nullable<ClientOptions>({
  balance,
  failover: delegated,
  timeout: delegated,
  attempts: delegated,
  priority,
  metadata: object,
});

/** For the methods of a client. */
export const call: OptionRules<CallOptions> = nullable<CallOptions>({
  timeout: delegated,
  signal,
  priority,
  affinity: delegated,
  fencingEpoch: delegated,
  metadata: object,
  node: string,
  attempts: delegated,
  idempotencyKey: delegated,
  hedge: delegated,
});

const headers = {
  ...object,
  expected: "a Headers object",
  accepts: (it: unknown) => typeof (it as Partial<Headers> | undefined)?.get === "function",
};

type StreamCallbacks = {
  accepted?: unknown;
  described?: unknown;
  part?: unknown;
  subscribed?: unknown;
  shareable?: unknown;
  recheckable?: unknown;
};

/** For calls by name. */
export const namedCall: OptionRules<NamedCallOptions & StreamCallbacks> = {
  ...call,
  ...nullable<Omit<NamedCallOptions, keyof CallOptions> & StreamCallbacks>({
    key: delegated,
    upload: delegated,
    version: number,
    preferredVersion: number,
    headers,
    accepted: option.function,
    described: option.function,
    part: object,
    subscribed: option.function,
    shareable: option.function,
    recheckable: option.function,
    isKeyAutomatic: option.boolean,
    authorization: object,
  }),
};

/** For `route`. */
export const route: OptionRules<RouteOptions> = nullable<RouteOptions>({
  version: number,
  balance,
  affinity: string,
  method: string,
  metadata: object,
  headers,
  input: delegated,
});

/** For `send` and `broadcast`. */
export const send: OptionRules<SendOptions> = nullable<SendOptions>({
  reliability: oneOf(reliabilityLevels),
  // Only guaranteed messages read it, and they refuse Infinity.
  ttl: { ...option.duration, accepts: (it) => it === Infinity || option.duration.accepts(it) },
  toUnknown: boolean,
  priority,
  affinity: delegated,
  fencingEpoch: delegated,
  signal,
  wait: boolean,
});

/** For `request`. */
export const request: OptionRules<RequestOptions> = {
  ...send,
  timeout: delegated,
  idempotencyKey: delegated,
};

/** For `scatter`. */
export const scatter: OptionRules<RequestOptions & { nodes?: unknown }> = {
  ...request,
  ...nullable<{ nodes?: unknown }>({
    nodes: {
      ...strings,
      // Any iterable passes; reading an iterator here would use it up.
      accepts: (it) => typeof it === "object" && Symbol.iterator in it!,
    },
  }),
};

/** For `quorum`. */
export const quorum: OptionRules<RequestOptions & { nodes?: unknown; need?: unknown }> = {
  ...scatter,
  need: delegated,
};

/** For `messages` and `events`. */
export const reader: OptionRules<ReaderOptions> = nullable<ReaderOptions>({
  signal,
  capacity: delegated,
});

/** For `bulk.send`. */
export const bulk: OptionRules<BulkOptions> = nullable<BulkOptions>({
  total: number,
  metadata: object,
  priority,
  sha256: boolean,
  signal,
  progress: option.function,
});

/** For `lock`. */
export const lock: OptionRules<LockOptions> = nullable<LockOptions>({ wait: delegated, signal });

/** For `cron`. */
export const cron: OptionRules<CronOptions> = nullable<CronOptions>({
  timeZone: string,
  idempotent: boolean,
  missed: oneOf(["skip", "once"]),
  repeatAfterClockReset: boolean,
  timeout: delegated,
});

/** For `memory`. */
export const region: OptionRules<RegionOptions> = nullable<RegionOptions>({
  bytes: delegated,
  commitEvery: delegated,
  wait: delegated,
  backup: string,
  requireBackup: boolean,
  saveOnStop: boolean,
  ifLost: oneOf(["fail", "empty"]),
  signal,
});

/** For `drain`. */
export const drain: OptionRules<DrainOptions> = { timeout: delegated };

/** For `cluster.add`. */
export const knownNode: OptionRules<KnownNode> = nullable<KnownNode>({
  id: string,
  addresses: delegated,
});

/** For `cluster.remove`. */
export const remove: OptionRules<RemoveOptions> = nullable<RemoveOptions>({
  certified: boolean,
  unknown: boolean,
});

/** For `cluster.rollingRestart`. */
export const rollingRestart: OptionRules<RollingRestartOptions> = {
  only: { expected: "an array of node ids", accepts: Array.isArray },
  retired: { expected: "an array of service names", accepts: Array.isArray },
  ...nullable<Omit<RollingRestartOptions, "only" | "retired">>({
    type: delegated,
    delay: delegated,
    timeout: delegated,
    wait: delegated,
    force: boolean,
    signal,
    onProgress: option.function,
    onWarning: option.function,
  }),
};

/** For `membership.query`. */
export const query: OptionRules<QueryOptions> = nullable<QueryOptions>({
  nodes: strings,
  tags: object,
  ack: boolean,
  timeoutMs: number,
  signal,
});

/** For `membership.onMembers`. */
export const coalesce: OptionRules<CoalesceTimes> = nullable<CoalesceTimes>({
  quietMs: number,
  maxMs: number,
});
