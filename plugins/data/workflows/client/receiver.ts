/**
 * Takes the starts and signals that sessions' handlers and transactions send.
 *
 * Such a _message_ must take effect only if its sender commits. A handler's messages are stored
 * with its change, and its shard delivers them later (a transactional outbox). A transaction stages
 * its messages as a session in the run's shard. ../host/deliveries.ts applies both kinds.
 */
import { decode } from "@mycnet/protocols/codec";
import { shardOfKey } from "@mycnet/protocols/replication/keys";
import {
  CallError,
  checkWorkflow,
  currentRequestId,
  requestFields,
  validateStrictly,
  type WorkflowDefinition,
} from "../../../../core/mod.ts";
import { storedWorkId } from "../../../shared/calls/stored_work.ts";
import { formatTraceparent, type Tracing } from "../../../shared/calls/tracing.ts";
import { sentFieldsOf } from "../../../shared/fields/sent_fields.ts";
import type { ClusterClock } from "../../../shared/node/cluster_clock.ts";
import type { BatchLimit, Destination } from "../../shards/outbox/receiver.ts";
import { keyInShard } from "../../../shared/shards/placement.ts";
import {
  type RunBatch,
  type RunMessage,
  type RunReceiver,
  runReceiverName,
} from "../../shared/run_messages.ts";
import type { Connection } from "../requests/connection.ts";
import { defaultShards, stagedKeyOf, wholeShardKeyOf } from "../state/shard_keys.ts";
import {
  inputReader,
  signalReader,
  type StoredValue,
  type ValueReader,
} from "../state/sent_values.ts";
import { checkRunId, encodeParsed, encodeValue, startRule } from "../state/values.ts";
import { batchLimits } from "../requests/wire.ts";

/** Starts the key of a destination, which is one lane of a workflow. */
const keyPrefix = "@runs";
/**
 * A handler cannot wait to learn a workflow's number of shards, and its messages may outlast that
 * number in a backup. So it always sorts them into this many lanes, which are split on delivery.
 */
const lanes = defaultShards;

/** A run's id is stored this many times, in rows and their keys. */
const idCopies = 3;
/** The names of fields do not count as input, so they have a limit of their own, in bytes. */
const maxFieldBytes = 2 * batchLimits.bytes;

/** Returns the receiver of all workflows. */
export function runReceiver(
  connection: Connection,
  tracing: Tracing,
  clock: ClusterClock,
): RunReceiver {
  return {
    type: runReceiverName,
    accepts: ({ key }) => key.startsWith(keyPrefix),
    newLimit: newBatchLimit,
    merge: (batches) => ({ messages: batches.flatMap((it) => it.messages) }),
    deliver: (destination, batch, signal) => deliver(connection, destination, batch, signal),
    sender(definition, id, send) {
      checkWorkflow("workflow", definition);
      checkRunId(id);
      connection.checkRunnable(definition.name);
      const destination = destinationOf(definition, id);
      const startWith = (input: unknown) =>
        startOf(definition, input, tracing, storedWorkId() ?? connection.host.id());
      return {
        start: (input) => send(destination, { id, start: startWith(input) }),
        signal(name, value, options: { start?: { input: unknown } } = {}) {
          validateStrictly("signal", options, { start: startRule });
          const start = options.start && startWith(options.start.input);
          const { bytes, fields } = checkedValue(signalReader(definition, name), value);
          const at = Math.floor(clock.agreedTime());
          return send(destination, { id, start, signal: { name, value: bytes, fields, at } });
        },
      };
    },
    async stage({ type }, message, tx) {
      const shards = await connection.shardsOf(type);
      const staged = stagedKeyOf(shardOfKey(message.id, shards), shards, tx.id);
      await tx.session(connection.clientOf(type).type, staged).stage(message);
    },
  };
}

/** Sends each shard its part of a lane's batch. A repeat has the same parts. */
async function deliver(
  connection: Connection,
  { type: name, key }: Destination,
  batch: RunBatch,
  signal: AbortSignal,
): Promise<void> {
  const shards = await connection.shardsOf(name, { signal });
  const [sender, sequence] = batch.from!;
  // A shard drops a batch whose sequence number is not the sender's highest. It may get the batches
  // of several lanes out of order, so each lane counts as a sender of its own.
  // If lanes and shards are equally many, each shard gets only one lane, which needs no suffix.
  const lane = shards === lanes ? "" : shardOfKey(key, lanes).toString(16).padStart(2, "0");
  const from = [sender + lane, sequence] as const;
  const parts = Map.groupBy(batch.messages, ({ id }) => shardOfKey(id, shards));
  await Promise.all(Array.from(parts, ([shard, messages]) => {
    const id = wholeShardKeyOf(shard, shards);
    return connection.request({ name, id }, "deliver", { messages, from }, { signal });
  }));
}

/** Counts messages against the size of one log entry. */
export function newBatchLimit(): BatchLimit<RunBatch> {
  let count = 0;
  let bytes = 0;
  let fieldBytes = 0;
  const tryAdd = ({ messages }: RunBatch): boolean => {
    const total = messages.reduce((sum, it) => sum + sizeOf(it), bytes);
    if (count + messages.length > batchLimits.messages || total > batchLimits.bytes) return false;
    const fieldTotal = messages.reduce((sum, it) => sum + fieldBytesOf(it), fieldBytes);
    if (fieldTotal > maxFieldBytes) return false;
    fieldBytes = fieldTotal;
    count += messages.length;
    bytes = total;
    return true;
  };
  const add = (batch: RunBatch): void => {
    if (tryAdd(batch)) return;
    const message = `one commit can send at most ${batchLimits.messages} starts and signals, ` +
      `with ${batchLimits.bytes} bytes`;
    throw new CallError("too_large", message, { remedy: "Send them in several steps." });
  };
  // At the limit, `tryAdd` returns false and `add` throws. Neither counts the batch then.
  return { tryAdd, add };
}

function sizeOf({ id, start, signal }: RunMessage): number {
  const parts = [start?.input, signal?.value];
  return parts.reduce((sum, it) => sum + (it?.length ?? 0), idCopies * JSON.stringify(id).length);
}

function fieldBytesOf({ start, signal }: RunMessage): number {
  return (start?.fields?.length ?? 0) + (signal?.fields?.length ?? 0);
}

function destinationOf({ name }: WorkflowDefinition, id: string): Destination {
  return { type: name, key: keyInShard(keyPrefix, shardOfKey(id, lanes), lanes) };
}

function startOf(
  definition: WorkflowDefinition,
  value: unknown,
  tracing: Tracing,
  source: string,
): RunMessage["start"] {
  const trace = tracing.outgoing();
  const { version } = definition.workflow;
  const { bytes: input, fields } = checkedValue(inputReader(definition), value);
  const request = requestFields(currentRequestId());
  return { input, fields, version, trace: trace && formatTraceparent(trace), source, ...request };
}

/** Checks a value as its host will see it. The schema's transforms apply there. */
function checkedValue({ schema, label }: ValueReader, value: unknown): StoredValue {
  const bytes = encodeValue(value, () => label);
  const sent = decode(bytes);
  const fields = sentFieldsOf(schema, sent);
  encodeParsed(schema, sent, () => label);
  return { bytes, fields };
}
