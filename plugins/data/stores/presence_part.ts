/** The part of the plugin that implements `node.presence`. */
import {
  healthSources,
  memberState,
  onAbort,
  type SharedStores,
  type Spores,
  textOf,
} from "../../../core/mod.ts";
import type { StoresScope } from "./needs.ts";
import { RemotePages } from "./presence/remote_pages.ts";
import { Roster } from "./presence/roster.ts";
import { type NodePresence, PresenceTopic } from "./presence/topic.ts";
import { Tracker } from "./presence/tracker.ts";

/** Returns the function that opens a topic. Nothing starts before its first call. */
export function startPresence(scope: StoresScope): NonNullable<SharedStores["presence"]> {
  let node: NodePresence | undefined;
  return (owner, topic, schema) => {
    node ??= startNodePresence(scope, owner.spores(), owner.id);
    return new PresenceTopic(node, topic, schema);
  };
}

function startNodePresence(scope: StoresScope, first: Spores, self: string): NodePresence {
  const { host, own, needs, closing } = scope;
  let current = first;
  const spores = (): Spores => current;
  const roster = new Roster();
  const tracker = own(new Tracker(host, spores, self, roster));
  // A forced reload replaces the table.
  own(needs.spores.each((next) => {
    current = next;
    tracker.republish();
  }));
  // The links are still open then.
  own(onAbort(closing, () => tracker[Symbol.dispose]()));
  scope.contribute(
    healthSources,
    () =>
      tracker.failure === undefined
        ? { status: "healthy" }
        : { status: "degraded", reason: `cannot publish presence: ${textOf(tracker.failure)}` },
  );
  const stateOf = (node: string) => memberState(needs.states, node);
  let others: RemotePages | undefined;
  return {
    host,
    tracker,
    roster,
    closed: closing,
    async followOthers() {
      await current.catchingUp();
      if (!closing.aborted) {
        others ??= own(new RemotePages({ host, spores, self, roster, stateOf }));
      }
    },
  };
}
