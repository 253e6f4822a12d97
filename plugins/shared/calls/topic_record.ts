/** The topics in a node's directory record. The topics plugin sets them, and services publishes. */
import { type Topic, topic } from "../../../core/mod.ts";

/** The most topics that a node subscribes to, and the most that it publishes. */
export const maxTopics = 1024;

/** The hashes of the names of a node's topics. */
export interface RecordedTopics {
  readonly subscribes: readonly number[];
  readonly publishes: readonly number[];
  /** Set by a stop: the topics of which some subscriber lacks values, and could not be told. */
  readonly lost?: readonly number[] | undefined;
}

/** Emitted when this node's topics change. */
export const ownTopicsChanged: Topic<RecordedTopics> = topic("topics.own_changed");
