/** Starts and signals of runs, as transactions and sessions' handlers pass them to a workflow. */
import type { TransactionBodyContext, WorkflowDefinition } from "../../../core/mod.ts";
import type { SentFields } from "../../shared/fields/sent_fields.ts";
import {
  type BatchNumber,
  type Destination,
  outboxOf,
  type OutboxReceiver,
  receiverOf,
} from "../shards/outbox/receiver.ts";

/** The `type` of the receiver. Its destinations have the names of their workflows. */
export const runReceiverName = "mycnet.workflows";

/** A start, a signal, or both. Its values are encoded as the sender has passed them. */
export interface RunMessage {
  readonly id: string;
  readonly start?:
    | {
      readonly input: Uint8Array;
      readonly fields?: SentFields | undefined;
      readonly version: number;
      readonly trace?: string | undefined;
      readonly requestId?: string | undefined;
      /** The id of the stored work that has sent it, or else of the message, which is stored too. */
      readonly source?: string | undefined;
    }
    | undefined;
  readonly signal?: {
    readonly name: string;
    readonly value: Uint8Array;
    readonly fields?: SentFields | undefined;
    /** When it was sent. That counts against a timeout, however late it is delivered. */
    readonly at?: number | undefined;
  } | undefined;
}

/** Messages to the runs of one shard, oldest first. */
export interface RunBatch {
  readonly messages: readonly RunMessage[];
  /** Set by an outbox. */
  readonly from?: BatchNumber | undefined;
}

/** The methods of `tx.workflow` and `context.workflow`. */
export interface RunSender<Sent> {
  start(input: unknown): Sent;
  signal(name: string, value: unknown, options?: object): Sent;
}

/** The receiver that the workflows plugin contributes. */
export interface RunReceiver extends OutboxReceiver<RunBatch> {
  /** Returns methods that validate their arguments, and pass a message to `send`. */
  sender<Sent>(
    definition: WorkflowDefinition,
    id: string,
    send: (destination: Destination, message: RunMessage) => Sent,
  ): RunSender<Sent>;
  /** Has a message delivered if the transaction commits. */
  stage(destination: Destination, message: RunMessage, tx: TransactionBodyContext): Promise<void>;
}

/** Returns a run whose messages are sent if a session's running handler commits. */
export function runInHandler(
  context: object,
  definition: WorkflowDefinition,
  id: string,
): RunSender<void> {
  const outbox = outboxOf(context, "workflow");
  const receiver = runReceiverOf(outbox.receivers);
  return receiver.sender(definition, id, (destination, message) => {
    outbox.send(destination, { messages: [message] });
  });
}

/**
 * Returns a run whose messages are sent if a transaction commits.
 * @param track runs each call as a part of that transaction.
 */
export function runInTransaction(
  receivers: Iterable<OutboxReceiver>,
  definition: WorkflowDefinition,
  id: string,
  track: (call: (tx: TransactionBodyContext) => Promise<void>) => Promise<void>,
): RunSender<Promise<void>> {
  const senderIn = (tx: TransactionBodyContext): RunSender<Promise<void>> => {
    const receiver = runReceiverOf(receivers);
    return receiver.sender(definition, id, (to, message) => receiver.stage(to, message, tx));
  };
  return {
    start: (input) => track((tx) => senderIn(tx).start(input)),
    signal: (name, value, options) => track((tx) => senderIn(tx).signal(name, value, options)),
  };
}

function runReceiverOf(receivers: Iterable<OutboxReceiver>): RunReceiver {
  return receiverOf(receivers, { type: runReceiverName, key: "" }) as RunReceiver;
}
