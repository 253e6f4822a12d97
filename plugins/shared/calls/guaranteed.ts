/** What the messenger and the delivery plugin tell each other, beyond their public contracts. */
import { type Delivery, MycnetError, type SendOptions } from "../../../core/mod.ts";

/** The options of a guaranteed message, with those that only the runtime sets. */
export interface GuaranteedOptions extends SendOptions {
  /** True if an ephemeral node must not wait for the receiver either, as that could deadlock. */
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

/** The handler of a guaranteed message was not called, because its schema lacks one of its fields. */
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
