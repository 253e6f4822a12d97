/** What other plugins and the command line know of the names that need an `authorize` function. */
import { type Topic, topic } from "../../../core/mod.ts";

/** The latent store in which the cluster remembers them. */
export const guardedNamesStore = "mycnet.authorize";

/** A name that needs an `authorize` function. */
export interface GuardedName {
  readonly name: string;
  /** Its running servers that have one. */
  readonly checking: readonly string[];
  /** Its running servers that have none, and so get no request of a gateway. */
  readonly lacking: readonly string[];
}

/** Emitted with a name that the program has given an `authorize` function, before it is served. */
export const authorizeRegistered: Topic<string> = topic("mycnet.authorize_registered");
