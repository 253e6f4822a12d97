/** Lets a long step of a node's start keep `whenReady` from giving up. */
import { type Topic, topic } from "../../../core/mod.ts";

/**
 * Emitted after each part of work that delays readiness and grows with the data, such as a
 * conversion of old files. The default timeout of `whenReady` then starts again.
 */
export const startProgressed: Topic<void> = topic("mycnet.start-progressed");
