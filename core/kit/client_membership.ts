/** What a client node has in place of gossip. */
import type { Membership } from "../contracts/membership.ts";
import { MycnetError } from "../kernel/errors.ts";

const refused = (): MycnetError =>
  new MycnetError(
    "permission_denied",
    "hyphae nodes do not take part in gossip: use a sclerotia or rhizomorph node",
  );

const nothing: Disposable = { [Symbol.dispose]() {} };

/**
 * The membership of a hyphae, which has no gossip key. It has no members, and refuses all commands
 * that gossip.
 */
export const clientMembership: Membership = {
  members: () => [],
  member: () => undefined,
  join: () => Promise.reject(refused()),
  leave: () => Promise.resolve(),
  forceLeave: () => Promise.reject(refused()),
  setTags: () => {
    throw refused();
  },
  event: () => {
    throw refused();
  },
  query: () => {
    throw refused();
  },
  onMember: () => nothing,
  onMembers: () => nothing,
  onEvent: () => nothing,
  onQuery: () => nothing,
  keyring: () => Promise.reject(refused()),
  distanceMs: () => undefined,
};
