/** The ports through which requests enter a node from outside the cluster. */
import { type Topic, topic } from "../kernel/host.ts";
import { type Slot, slot } from "../kernel/plugin.ts";

/** A port that a stop closes while the node still works. Both steps must limit their own time. */
export interface Ingress {
  /** Ends its WebSockets. It precedes every `close`, because Deno closes them with their port. */
  drainSockets?(): Promise<void>;
  /** Closes the port, and waits for the open requests. */
  close(): Promise<void>;
}

/** Where plugins register an {@linkcode Ingress}. */
export const ingresses: Slot<Ingress> = slot("mycnet.ingresses");

/** Emitted with true when a stop starts to close the node's ports, and with false once it has. */
export const ingressClosing: Topic<boolean> = topic("node.ingress-closing");
