/** What the built-in plugins know about the `ingress` stage of a stop, beyond `Holder`. */
import { type Topic, topic } from "../kernel/host.ts";
import type { Holder } from "./holders.ts";

/** A holder whose WebSockets may run through another holder's port. */
export interface SocketHolder extends Holder {
  /** Ends its WebSockets. It precedes the whole stage, because Deno closes them with their port. */
  drainSockets?(): Promise<void>;
}

/** Emitted with true when the stage starts, and with false when it ends. */
export const ingressClosing: Topic<boolean> = topic("node.ingress-closing");
