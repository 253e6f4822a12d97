/**
 * The session types that the runtime hosts for itself. Their names and markers are stored, and a
 * node must restore them correctly even if it does not run their plugins.
 */
import { MycnetError, type TableWrite } from "../../../core/mod.ts";

/** A type that full nodes host once its marker exists. */
export interface InternalType {
  /** The plugin that hosts it. */
  readonly plugin: string;
  readonly marker: TableWrite;
  /** What users call its contents, and a group of them. */
  readonly nouns?: { readonly items: string; readonly group: string };
  /** True if outboxes deliver to it. */
  readonly isReceiver: boolean;
  /** What happens if it is restored without the other types. */
  readonly restoreWarning: string;
}

/** The session type that holds the idempotency keys of transactions. */
export const keyTypeName = "mycnet.idempotency";
/** Has the full nodes host that type. */
export const keysEnabled = { table: "mycnet.transactions.keys", key: "enabled" } as const;

/** The session type that holds the idempotency keys of service calls. */
export const claimTypeName = "mycnet.claims";
/** Has the full nodes host that type. */
export const claimsEnabled = { table: "mycnet.claims", key: "enabled" } as const;

/** True for a type that only records idempotency keys. */
export function holdsKeys(type: string): boolean {
  return type === keyTypeName || type === claimTypeName;
}

/** The session type whose shards hold all job queues. */
export const queuesTypeName = "mycnet.queues";
/** The type that a stored destination of the outbox means if it names none. */
export const unnamedDestinationType: string = queuesTypeName;
/** Has the full nodes host the queues. */
export const queuesEnabled = { table: "mycnet.queues", key: "enabled" } as const;

/** All internal types, by name. */
export const internalTypes: ReadonlyMap<string, InternalType> = new Map<string, InternalType>([
  [keyTypeName, {
    plugin: "transactions",
    marker: keysEnabled,
    isReceiver: false,
    restoreWarning: "The idempotency keys of transactions since the backup are forgotten, so a " +
      "repeat takes effect again.",
  }],
  [claimTypeName, {
    plugin: "transactions",
    marker: claimsEnabled,
    isReceiver: false,
    restoreWarning: "The idempotency keys of service calls since the backup are forgotten, so a " +
      "repeat runs again.",
  }],
  [queuesTypeName, {
    plugin: "mycnet.queues",
    marker: queuesEnabled,
    nouns: { items: "jobs", group: "queue" },
    isReceiver: true,
    restoreWarning:
      "Jobs that have run since the backup run again, and those added since are gone.",
  }],
]);

/** Says how a type gets a host. */
export function howToHost(type: string): string {
  const plugin = internalTypes.get(type)?.plugin;
  if (plugin === undefined) return "call node.host() on a full node";
  return `a full node must run the plugin "${plugin}"`;
}

/** Returns the error for an attempt to replace one row of an engine. */
export function rowsAreLinked(type: string): MycnetError {
  return new MycnetError("invalid_argument", `the rows of ${type} depend on each other`, {
    remedy: "Use `mycnet queues` or `mycnet workflows`, or restore the whole type.",
  });
}
