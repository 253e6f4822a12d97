/** What the messenger and the delivery plugin tell each other, beyond their public contracts. */
import {
  type ArrivedMessage,
  type Delivery,
  MycnetError,
  type SendOptions,
} from "../../../core/mod.ts";

/** A received message whose acknowledgement can be held back. A dead letter has had it already. */
export interface HoldableMessage extends ArrivedMessage {
  /** Returns the function that ends the hold. Later messages are handled meanwhile. */
  holdAcknowledgement?(): () => void;
}

/** The options of a guaranteed message, with those that only the runtime sets. */
export interface GuaranteedOptions extends SendOptions {
  /**
   * The guaranteed message whose handler sends this one. An ephemeral node's handler must not wait
   * for the receiver, as that could deadlock. The acknowledgement of the cause waits instead.
   */
  readonly cause?: HoldableMessage;
  /** True if nothing waits for the receiver, even on an ephemeral node. */
  readonly resolvesWhenStored?: boolean;
  /** True if the handler of an ephemeral node's message may await the sender (awaited_work.ts). */
  readonly isAwaited?: boolean;
  /** For one copy of a broadcast: the kind of recipient. A server is a full node or a worker. */
  readonly broadcastTo?: "client" | "server";
}

/** A delivery plugin that may remember across restarts which nodes exist, and which have left. */
export interface DeliveryWithRecords extends Delivery {
  /**
   * Records these full nodes and workers, and returns all that are recorded.
   * @param ephemeral those that are known to be ephemeral.
   */
  rememberServers?(nodes: Iterable<string>, ephemeral: ReadonlySet<string>): Iterable<string>;
  /** True if a node has left for good, or is ephemeral and gone, and has not returned. */
  hasDeparted?(node: string): boolean;
}

/** The handler of a message was not called, because its schema lacks one of the message's fields. */
export class LostFieldError extends MycnetError {
  readonly #brand = true;

  /** See `NameFullError.is`. */
  static is(error: unknown): error is LostFieldError {
    return typeof error === "object" && error !== null && #brand in error;
  }

  constructor(reason: string) {
    super("unhandled", reason);
  }
}

/**
 * The handler of a guaranteed message was not called, because the quota of its name is full. Unlike
 * the verdict `busy`, this says that other names may have room.
 */
export class NameFullError extends MycnetError {
  readonly #brand = true;

  /** Unlike `instanceof`, this is safe for whatever a handler throws, such as a revoked proxy. */
  static is(error: unknown): error is NameFullError {
    return typeof error === "object" && error !== null && #brand in error;
  }

  constructor() {
    super("overloaded", "too many messages of this name are in their handlers");
  }
}
