/** What the messenger and the delivery plugin tell each other, beyond their public contracts. */
import type { SendOptions } from "../../../core/mod.ts";

/** The options of one recipient's copy of a guaranteed broadcast. */
export interface BroadcastOptions extends SendOptions {
  /** The kind of recipient. A server is a full node or a worker. */
  readonly broadcastTo?: "client" | "server";
}
