/**
 * The contract of the outbox, through which a session's handler sends messages to another shard.
 *
 * A message is stored with the handler's commit. The sender's primary then delivers the messages of
 * each destination in order, in numbered batches, until the receiver has them.
 */
import { type Slot, slot } from "../../../../core/mod.ts";
import { missingPlugin } from "../../../shared/node/missing_plugin.ts";
import { internalTypes, unnamedDestinationType } from "../../../shared/shards/internal_types.ts";

/** A key of a session type. */
export interface Destination {
  readonly type: string;
  readonly key: string;
}

/**
 * Numbers a batch. Numbers have gaps. A receiver must ignore one that is not above the sender's
 * last.
 */
export type BatchNumber = readonly [sender: string, sequence: number];

/** Counts messages against the size of one delivery. */
export interface BatchLimit<Message> {
  /** Counts a message, or returns false if it does not fit. */
  tryAdd(message: Message): boolean;
  /** Counts a message. @throws `too_large`. */
  add(message: Message): void;
}

/** Receives the messages for one type. A message is an object that has no field `from`. */
export interface OutboxReceiver<Message extends object = object> {
  readonly type: string;
  /** For a plugin that receives for several types: true if it takes this destination. */
  accepts?(destination: Destination): boolean;
  /** A handler's messages to this type must fit one limit, and so does each batch. */
  newLimit(): BatchLimit<Message>;
  /** Combines messages, oldest first, into one that has the same effect. */
  merge(messages: readonly Message[]): Message;
  /** Resolves once the key's shard has committed the batch. It is called again after a failure. */
  deliver(
    destination: Destination,
    batch: Message & { readonly from: BatchNumber },
    signal: AbortSignal,
  ): Promise<unknown>;
}

/** The slot through which a plugin receives messages. Every host of a sender needs that plugin. */
export const outboxReceivers: Slot<OutboxReceiver> = slot("mycnet.outbox_receivers");

/** The outbox as a running handler sees it. */
export interface OutboxWriter {
  readonly receivers: Iterable<OutboxReceiver>;
  /** Stores a message if the handler commits. @throws `too_large`, `plugin_missing`. */
  send(destination: Destination, message: object): void;
}

/** The key of the method with which a handler's context returns its {@linkcode OutboxWriter}. */
export const openOutbox: unique symbol = Symbol.for("mycnet.openOutbox");

/**
 * Returns the outbox of a session's running handler.
 * @param operation names the caller in errors.
 * @throws if the handler is read-only, or has ended.
 */
export function outboxOf(context: object, operation: string): OutboxWriter {
  return (context as { [openOutbox](operation: string): OutboxWriter })[openOutbox](operation);
}

/** Returns the receiver of a destination. @throws `plugin_missing`. */
export function receiverOf(
  receivers: Iterable<OutboxReceiver>,
  destination: Destination,
): OutboxReceiver {
  const { type } = destination;
  for (const receiver of receivers) {
    if (receiver.type === type || receiver.accepts?.(destination)) return receiver;
  }
  throw missingPlugin(type, `${itemsOf(type)} need the ${type} plugin on this node`);
}

/**
 * Returns the stored name of a destination, which has no slash: `<type>:<key>`, or only the key for
 * `unnamedDestinationType`.
 */
export function formatDestination({ type, key }: Destination): string {
  return type === unnamedDestinationType ? key : `${type}:${encodeURIComponent(key)}`;
}

/** Reverses {@linkcode formatDestination}. */
export function parseDestination(name: string): Destination {
  const colon = name.indexOf(":");
  if (colon < 0) return { type: unnamedDestinationType, key: name };
  return { type: name.slice(0, colon), key: decodeURIComponent(name.slice(colon + 1)) };
}

/** Returns what users call the messages to a type. */
export function itemsOf(type: string): string {
  return internalTypes.get(type)?.nouns?.items ?? "messages";
}

/** Names a destination for health reports, which may show a queue's name but no user's key. */
export function keylessLabel(destination: Destination): string {
  const isGroup = internalTypes.get(destination.type)?.nouns?.group !== undefined;
  return isGroup ? destinationLabel(destination) : `"${destination.type}"`;
}

/** Names a destination in a message. */
export function destinationLabel({ type, key }: Destination): string {
  const group = internalTypes.get(type)?.nouns?.group;
  return group === undefined ? `${JSON.stringify(key)} of "${type}"` : `the ${group} "${key}"`;
}
