/**
 * The predefined typed messages and their schemas.
 *
 * The names and type numbers come from protocols/frame. Payloads are MessagePack, and both sender
 * and receiver validate every field. Application data, such as a result or a log entry, stays
 * opaque bytes. The receiver drops unknown fields, so that a later version can add some.
 *
 * The runtime handles none of these names itself. Where it shares a type number, it adds a route
 * (`consensus.message/coordination`, `resource.allocation/vm`), and a route has its own handler.
 */
import { z } from "zod";
import { messageAliases, type Priority } from "@mycnet/protocols/frame";
import type { ReliabilityLevel } from "@mycnet/protocols/negotiation";
import {
  boundedNumber,
  type MessageDefinition,
  nonEmptyString,
  type Schema,
  stringUpTo,
} from "../../mod.ts";

/** The largest field of bytes, so that a message fits a frame of the default size. */
export const maxFieldBytes: number = 15 * 1024 * 1024;
const maxU64 = 2n ** 64n - 1n;

/** A step of an application's consensus protocol. */
export interface ConsensusMessage {
  /** The protocol and step, e.g. `"raft.append"`. Like every name here, 1 to 128 characters. */
  readonly consensusType: string;
  /** The priority that the sender requests. Default `"normal"`. */
  readonly priority?: Priority;
  /** The delivery guarantee that the sender requests. Default `"high"`. */
  readonly deliveryGuarantee?: ReliabilityLevel;
}

/** An update of spores (signed replicated records), or a request for one. */
export interface SporeMessage {
  /** The kind of spore. */
  readonly sporeType: string;
  /** The kind of update, e.g. `"full"`, `"delta"`. */
  readonly updateType: string;
  /** How the update is propagated. */
  readonly propagationStrategy: string;
}

/** An operation on a service as a whole. */
export interface ServiceMessage {
  /** The target service. */
  readonly serviceId: string;
  /** The operation to perform. */
  readonly operationType: string;
  /** The preferred destination. */
  readonly routingHint?: string;
}

/** A request to allocate resources. */
export interface ResourceMessage {
  /** The kind of resource. */
  readonly resourceType: string;
  /** The requested amounts, e.g. `{ cpu: 2, memoryBytes: 1e9 }`; at most 64 entries, none below 0. */
  readonly allocationRequest: Readonly<Record<string, number>>;
  /** The priority that the sender requests. Default `"normal"`. */
  readonly priority?: Priority;
}

/** Describes how health is monitored and aggregated. */
export interface HealthMessage {
  /** The subject, e.g. `"node"`, `"service"`. */
  readonly healthType: string;
  /** The level of detail. */
  readonly monitoringLevel: string;
  /** How several reports are combined. */
  readonly aggregationPolicy: string;
}

/** A query for the receiver to run. */
export interface QueryMessage {
  /** The query id, a UUID. */
  readonly id: string;
  /** The query text, at most 1,048,576 characters. */
  readonly sql: string;
  /** The priority that the sender requests. Default `"normal"`. */
  readonly priority?: Priority;
}

/** The result of a query. */
export interface QueryResultMessage {
  /** The id of the query. */
  readonly id: string;
  /** Opaque bytes, at most 15 MiB. */
  readonly result: Uint8Array;
}

/** An entry of a replicated log. */
export interface ReplicationLogMessage<Lsn = bigint | number> {
  /** The log sequence number, 0 to 2^64-1. The receiver always reads a bigint. */
  readonly lsn: Lsn;
  /** Opaque bytes, at most 15 MiB. */
  readonly data: Uint8Array;
}

/** A liveness signal. */
export interface HeartbeatMessage {
  /** The node id. */
  readonly node: string;
  /** When it was sent, wall-clock ms. */
  readonly timestamp: number;
}

/** Metadata for the receiver to apply. */
export interface MetadataSyncMessage {
  /** The entries: at most 10,000 keys of 1 to 255 characters, and 15 MiB in total. */
  readonly data: Readonly<Record<string, Uint8Array>>;
}

/** The prepare phase of a two-phase commit. */
export interface TransactionPrepareMessage {
  /** The transaction id, 1 to 128 characters. */
  readonly txnId: string;
  /** Opaque bytes, at most 15 MiB. */
  readonly data: Uint8Array;
}

/** The commit or abort phase of a two-phase commit. */
export interface TransactionMessage {
  /** The transaction id, 1 to 128 characters. */
  readonly txnId: string;
}

/** An opaque message tagged with `msgType`. For a payload with a schema, use {@linkcode defineMessage}. */
export interface CustomMessage {
  /** The kind of message, 1 to 128 characters. */
  readonly msgType: string;
  /** Opaque bytes, at most 15 MiB. */
  readonly payload: Uint8Array;
}

const name = nonEmptyString(128);
const priority = z.enum(["critical", "high", "normal", "low"]).default("normal");
const bytes = z.custom<Uint8Array>(
  (it) => it instanceof Uint8Array && it.length <= maxFieldBytes,
  `expected a Uint8Array of at most ${maxFieldBytes} bytes`,
);
const lsn = z.custom<bigint | number>(
  (it) =>
    typeof it === "bigint"
      ? it >= 0n && it <= maxU64
      : Number.isSafeInteger(it) && it as number >= 0,
  "expected an integer from 0 to 2^64-1, as a bigint if above 2^53-1",
).transform(BigInt);
const dataBytes = (data: Readonly<Record<string, Uint8Array>>) =>
  Object.entries(data).reduce((sum, [key, { length }]) => sum + key.length + length, 0);
const keysUpTo = (most: number) => (it: object) => Object.keys(it).length <= most;

const query = z.object({ id: z.uuid(), sql: stringUpTo(1024 * 1024), priority });
const queryResult = z.object({ id: z.uuid(), result: bytes });
const transaction = z.object({ txnId: name });

function define<In, Out>(name: string, schema: Schema<In, Out>): Registered<In, Out> {
  return Object.freeze({ name, schema, reply: undefined });
}

/** A predefined message without a reply: senders write `In`, receivers read `Out`. */
export type Registered<In, Out = In> = MessageDefinition<Schema<In, Out>, undefined>;

/** The definitions in {@linkcode messages}. */
export interface RegisteredMessages {
  /** `consensus.message` */
  readonly consensus: Registered<ConsensusMessage, Required<ConsensusMessage>>;
  /** `spore.exchange` */
  readonly spore: Registered<SporeMessage>;
  /** `service.message` */
  readonly service: Registered<ServiceMessage>;
  /** `resource.allocation` */
  readonly resource: Registered<ResourceMessage, Required<ResourceMessage>>;
  /** `health.report` */
  readonly health: Registered<HealthMessage>;
  /** `query`. A request of it is answered by a {@linkcode QueryResultMessage}. */
  readonly query: MessageDefinition<
    Schema<QueryMessage, Required<QueryMessage>>,
    Schema<QueryResultMessage>
  >;
  /** `query.result` */
  readonly queryResult: Registered<QueryResultMessage>;
  /** `replication.log` */
  readonly replicationLog: Registered<ReplicationLogMessage, ReplicationLogMessage<bigint>>;
  /** `heartbeat` */
  readonly heartbeat: Registered<HeartbeatMessage>;
  /** `metadata.sync` */
  readonly metadataSync: Registered<MetadataSyncMessage>;
  /** `transaction.prepare` */
  readonly transactionPrepare: Registered<TransactionPrepareMessage>;
  /** `transaction.commit` */
  readonly transactionCommit: Registered<TransactionMessage>;
  /** `transaction.abort` */
  readonly transactionAbort: Registered<TransactionMessage>;
  /** `custom` */
  readonly custom: Registered<CustomMessage>;
}

/** The predefined messages, each with its schema. */
export const messages: RegisteredMessages = Object.freeze({
  consensus: define(
    "consensus.message",
    z.object({
      consensusType: name,
      priority,
      deliveryGuarantee: z.enum(["best-effort", "high", "guaranteed"]).default("high"),
    }),
  ),
  spore: define(
    "spore.exchange",
    z.object({ sporeType: name, updateType: name, propagationStrategy: name }),
  ),
  service: define(
    "service.message",
    z.object({ serviceId: name, operationType: name, routingHint: name.optional() }),
  ),
  resource: define(
    "resource.allocation",
    z.object({
      resourceType: name,
      allocationRequest: z.record(name, boundedNumber(0)).refine(
        keysUpTo(64),
        "expected at most 64 entries",
      ),
      priority,
    }),
  ),
  health: define(
    "health.report",
    z.object({ healthType: name, monitoringLevel: name, aggregationPolicy: name }),
  ),
  query: Object.freeze({ name: "query", schema: query, reply: queryResult }),
  queryResult: define("query.result", queryResult),
  replicationLog: define("replication.log", z.object({ lsn, data: bytes })),
  heartbeat: define(
    "heartbeat",
    z.object({ node: name, timestamp: boundedNumber(0) }),
  ),
  metadataSync: define(
    "metadata.sync",
    z.object({
      data: z.record(nonEmptyString(255), bytes)
        .refine(keysUpTo(10_000), "expected at most 10000 keys")
        .refine((it) => dataBytes(it) <= maxFieldBytes, `expected at most ${maxFieldBytes} bytes`),
    }),
  ),
  transactionPrepare: define("transaction.prepare", z.object({ txnId: name, data: bytes })),
  transactionCommit: define("transaction.commit", transaction),
  transactionAbort: define("transaction.abort", transaction),
  custom: define("custom", z.object({ msgType: name, payload: bytes })),
});

const byName: ReadonlyMap<string, MessageDefinition> = new Map(
  Object.values(messages).map((it) => [it.name, it]),
);

/**
 * Finds a predefined message by any of its spellings: `"query"`, `"Query"`, `"QueryRequest"`.
 * Returns undefined for unknown names and for the runtime's internal messages.
 */
export function messageNamed(name: string): MessageDefinition | undefined {
  return byName.get(Object.hasOwn(messageAliases, name) ? messageAliases[name] : name);
}
