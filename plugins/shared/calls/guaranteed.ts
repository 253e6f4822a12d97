/** What the messenger and the delivery plugin tell each other, beyond their public contracts. */
import { MycnetError, type SendOptions } from "../../../core/mod.ts";

/** The options of one recipient's copy of a guaranteed broadcast. */
export interface BroadcastOptions extends SendOptions {
  /** The kind of recipient. A server is a full node or a worker. */
  readonly broadcastTo?: "client" | "server";
}

/**
 * The handler of a guaranteed message was not called, because the quota of its name is full. Unlike
 * the verdict `busy`, this says that other names may have room.
 */
export class NameFullError extends MycnetError {
  constructor() {
    super("overloaded", "too many messages of this name are in their handlers");
  }
}
