/**
 * Records a node's recent events, log lines and configuration changes, and holds operators'
 * overrides. It is created before the first plugin and survives reloads.
 */
import { RateLimiter } from "@mycnet/protocols/balancing";
import { isDeepStrictEqual } from "node:util";
import {
  codeOf,
  type ConfigView,
  createLogger,
  type Host,
  type LogFields,
  type LogLevel,
  type LogLine,
  MycnetError,
  type PendingChange,
  type Slot,
  slot,
  slowdownOf,
  textOf,
  valueAt,
  withValue,
} from "../mod.ts";
import type { NodeEvent } from "./events.ts";
import { History } from "./history.ts";
import { isSecretFlag, isSecretKey, withoutCredentials } from "./config/redaction.ts";

/** The log levels, lowest first. */
export const levels = ["debug", "info", "warn", "error"] as const;
/** The number of events, and of log lines, that a node keeps. */
export const historyLength = 500;
const maxChanges = 100;

type Tree = Readonly<Record<string, unknown>>;

/** An event of this node. */
export interface OwnEvent extends Tree {
  readonly at: number;
  readonly type: string;
}

/** Operators' configuration overrides, by dotted key. */
export type Overrides = ReadonlyMap<string, unknown>;

/** One override and its author. Without a value, the override is removed. */
export interface Override {
  readonly key: string;
  readonly value?: unknown;
  readonly by: string;
}

/** Records a node's recent events, log lines and configuration changes. */
export class Recorder {
  /** The node's host, with a logger that also records each line. */
  readonly host: Host;
  readonly events: History<OwnEvent>;
  readonly lines: History<Omit<LogLine, "node">>;
  /**
   * The minimum log level. Undefined: the sink gets all lines, and all but `debug` are recorded.
   */
  level: LogLevel | undefined;
  config: ConfigView = { declared: {}, running: {}, changes: [] };
  /** The plugins in `config` that are not users' own. */
  readonly builtInNames: readonly string[];
  /** Applies an override. If that fails, it rejects like a reload and nothing changes. */
  readonly set: (override: Override) => Promise<unknown>;
  #overrides: Overrides = new Map();
  /** The effective configuration, including secrets. */
  #effective: Tree = {};
  #hasBooted = false;
  /** A lost server causes thousands of retry events, which must not evict the event of the loss. */
  readonly #repeats = new RateLimiter({ perSecond: 1, burst: 5 });

  constructor(
    host: Host,
    level: LogLevel | undefined,
    set: Recorder["set"],
    builtInNames: readonly string[] = [],
  ) {
    this.builtInNames = builtInNames;
    this.level = level;
    this.set = set;
    this.events = new History(host.wallTime(), historyLength);
    this.lines = new History(host.wallTime(), historyLength);
    const log = createLogger((level, message, fields) => {
      const counts = levels.indexOf(level) >= levels.indexOf(this.level ?? "info");
      if (counts || this.level === undefined) host.log[level](message, fields);
      if (!counts) return;
      const line = {
        at: host.wallTime(),
        level,
        message: truncate(message),
        fields: boundedFields(fields),
      };
      // The levels share the history fairly, so that routine lines do not evict an error.
      this.lines.add(line, level);
    });
    this.host = {
      now: host.now.bind(host),
      wallTime: host.wallTime.bind(host),
      processorTime: host.processorTime.bind(host),
      resources: (folder) => host.resources?.(folder),
      machineName: () => host.machineName?.(),
      memory: host.memory,
      slowdown: () => slowdownOf(host),
      random: host.random.bind(host),
      randomBytes: host.randomBytes.bind(host),
      id: host.id.bind(host),
      after: host.after.bind(host),
      every: host.every.bind(host),
      sleep: host.sleep.bind(host),
      barrier: host.barrier.bind(host),
      mark: host.mark?.bind(host),
      lookUpName: host.lookUpName?.bind(host),
      emit: host.emit.bind(host),
      on: host.on.bind(host),
      log,
    };
  }

  /** Records an event. */
  note(type: string, fields: Tree = {}): void {
    this.events.add({ at: this.host.wallTime(), ...boundedFields(fields), type });
  }

  /** Records the node's events until they end, rate-limited by type and node. */
  async listen(events: AsyncIterable<NodeEvent>): Promise<void> {
    for await (const event of events) {
      const about = "node" in event ? event.node : undefined;
      const node = typeof about === "object" ? about.id : about;
      if (this.#repeats.take(`${event.type} ${node}`, this.host.now()) > 0) continue;
      this.note(event.type, { ...event, node });
    }
  }

  /** Runs a configuration with the overrides applied, and records the changes. Not reentrant. */
  async configure<T extends { readonly pending: readonly PendingChange[] }>(
    declared: object,
    override: Override | undefined,
    run: (config: object) => Promise<T>,
  ): Promise<T> {
    let overrides = overridden(this.#overrides, override);
    let wanted = declared as Tree;
    for (const [key, value] of overrides) wanted = withValue(wanted, key.split("."), value) as Tree;
    const result = await run(wanted).catch((error) => {
      if (override || overrides.size === 0 || codeOf(error) !== "permission_denied") throw error;
      // An override that the old configuration allowed must neither undo nor block the new one.
      this.host.log.warn("Discarded remote overrides that the new configuration does not allow.", {
        keys: [...overrides.keys()],
        reason: textOf(error),
      });
      overrides = new Map();
      return run(wanted = declared as Tree);
    });
    const effective = effectiveOf(wanted, this.#effective, result.pending);
    const isChanged = !isDeepStrictEqual(effective, this.#effective);
    this.#effective = effective;
    this.#overrides = overrides;
    const running = redacted(effective) as Tree;
    const [at, by] = [this.host.wallTime(), override?.by ?? "declaration"];
    const newChanges = this.#hasBooted ? differences(this.config.running, running) : [];
    if (override !== undefined && isChanged && newChanges.length === 0) {
      newChanges.push({ key: override.key, from: "(hidden)", to: "(hidden)" });
    }
    const changes = [...this.config.changes, ...newChanges.map((it) => ({ at, by, ...it }))];
    const pending = result.pending.map(({ key, reason }) => (
      { key, reason, isOverride: isOverridden(key, overrides) }
    ));
    for (const { key, reason, isOverride } of pending) {
      const remedy = isOverride
        ? "A restart discards overrides. Set it in the configuration file, then restart the node."
        : "Restart the node with this configuration, for example by a rolling restart.";
      this.host.log.warn("A changed setting waits for a restart.", { key, reason, remedy });
    }
    this.config = {
      declared: redacted(declared) as Tree,
      running,
      pending,
      changes: changes.slice(-maxChanges),
    };
    if (newChanges.length > 0) {
      this.note("config_changed", {
        by,
        keys: newChanges.map(({ key }) => key),
      });
    }
    if (!this.#hasBooted) this.note("node_started");
    this.#hasBooted = true;
    return result;
  }
}

/** The slot through which the `views` plugin gets the node's recorder. */
export const recorders: Slot<Recorder> = slot("views.recorder");

function overridden(before: Overrides, override: Override | undefined): Overrides {
  if (override === undefined) return before;
  const { key, value } = override;
  if (key.split(".")[2] === "use" || (isTree(value) && "use" in value)) {
    throw new MycnetError(
      "permission_denied",
      `${key}: "use" loads code, so it cannot be set remotely`,
      {
        remedy: "Configure that plugin in the node's own configuration file.",
      },
    );
  }
  const after = new Map([...before].filter(([it]) => !`${it}.`.startsWith(`${key}.`)));
  if (value !== undefined) after.set(key, value);
  if (after.size <= maxChanges) return after;
  throw new MycnetError(
    "too_large",
    `${maxChanges} keys are already overridden; move them to the configuration file`,
  );
}

function isTree(value: unknown): value is Tree {
  return typeof value === "object" && value !== null &&
    Object.getPrototypeOf(value) === Object.prototype;
}

/** Returns the configuration in effect: `wanted`, with the previous values of what is pending. */
function effectiveOf(wanted: Tree, previous: Tree, pending: readonly PendingChange[]): Tree {
  let effective: unknown = wanted;
  for (const { path } of pending) effective = withValue(effective, path, valueAt(previous, path));
  return effective as Tree;
}

/** True if an override sets a key, something inside it, or an object around it. */
function isOverridden(key: string, overrides: Overrides): boolean {
  return overrides.keys().some((it) => keysOverlap(it, key));
}

/** True if two dotted keys are equal, or one lies below the other. */
export function keysOverlap(a: string, b: string): boolean {
  return `${a}.`.startsWith(`${b}.`) || `${b}.`.startsWith(`${a}.`);
}

/** A configuration as JSON, without its secrets. */
function redacted(value: unknown, key = "", depth = 0): unknown {
  if (value === undefined || value === null || typeof value === "boolean") return value;
  if (isSecretKey(key)) return "(hidden)";
  if (typeof value === "string") return withoutCredentials(value);
  if (typeof value === "number") return value;
  if (depth < 8 && Array.isArray(value)) {
    return value.map((it, at) =>
      isSecretFlag(value[at - 1]) ? "(hidden)" : redacted(it, "", depth + 1)
    );
  }
  if (depth >= 8 || !isTree(value) || key === "use") return "(given by the program)";
  return Object.fromEntries(
    Object.entries(value).map(([k, it]) => [k, redacted(it, k, depth + 1)]),
  );
}

/** Lists the differences between two configurations, by dotted key. */
export function differences(
  from: unknown,
  to: unknown,
  key = "",
): { key: string; from: unknown; to: unknown }[] {
  if (JSON.stringify(from) === JSON.stringify(to)) return [];
  const [a, b] = [from ?? {}, to ?? {}];
  const inner = isTree(a) && isTree(b)
    ? Object.keys({ ...a, ...b }).flatMap((it) => differences(a[it], b[it], `${key}.${it}`))
    : [];
  return inner.length > 0 || (isTree(from) && isTree(to))
    ? inner
    : [{ key: key.slice(1), from, to }];
}

function truncate(text: string): string {
  // Copy it, because a slice would retain the whole string.
  return text.length > 1000 ? structuredClone(`${text.slice(0, 1000)}…`) : text;
}

/** Copies fields as JSON of a bounded size, so that they retain no other objects. */
function boundedFields(fields: LogFields): LogFields {
  const copy = (value: unknown) => {
    if (typeof value === "string") return truncate(value);
    try {
      // The count bounds the work for huge values, and V8 is slow to detect a cycle without it.
      let values = 0;
      const text = JSON.stringify(value, (_, it) => {
        if (++values > 200) throw new RangeError("too many values");
        return it;
      }) ?? "null";
      return text === truncate(text) ? JSON.parse(text) : truncate(text);
    } catch {
      return truncate(textOf(value));
    }
  };
  const given = Object.entries(fields).filter(([, it]) => it !== undefined).slice(0, 16);
  return Object.fromEntries(given.map(([name, it]) => [truncate(name), copy(it)]));
}
