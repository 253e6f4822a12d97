/**
 * Checks whether a host has the code that a session call needs.
 *
 * During a rolling deploy or a rollback, a host may run another version of the type than the
 * caller. It could then drop fields of the input, lack the method, or skip the type's `authorize`
 * function. These functions compare a call with the host's _offer_, its entry in the service
 * directory. A host's `refusal` is set if the access policy does not let it host the type. The
 * _owner_ is the primary of the key's shard.
 */
import { messageTypes } from "@mycnet/protocols/frame";
import {
  controlMethod,
  type ExchangeHandlers,
  type MethodDescription,
  type PeerLink,
  type SessionCall,
} from "../../../../core/mod.ts";
import type { CallPlan } from "../caller/attempts.ts";
import { closedGate } from "../caller/gated_calls.ts";
import type { Offer } from "../directory/offers.ts";
import type { KnownHost, SessionCallDependencies } from "./session_router.ts";
import { canAnswer, canStore } from "./session_versions.ts";
import { encodeSessionCall } from "./session_wire.ts";

/** The deadline of a request to move a shard, in ms. */
const moveRequestMs = 1000;
/** A request to move a shard has no result: the waiting call watches the routes. */
const ignoreAnswer: ExchangeHandlers = {
  response() {},
  failure() {},
  closed() {},
  item() {},
  end() {},
  writable() {},
};

/** True if a gateway makes the call on behalf of one of its clients. */
export function isGatewayCall(plan: CallPlan): boolean {
  // A handler's own calls also carry the client's name, but have that handler's call as `ambient`.
  return plan.ambient === undefined && plan.plainMetadata?.client !== undefined;
}

/** True if the call needs an `authorize` function that the host may not have. */
export function mayLackAuthorize(
  deps: SessionCallDependencies,
  plan: CallPlan,
  link: PeerLink,
  offer: Offer | undefined,
): boolean {
  if (!plan.needsAuthorize) return false;
  if (offer !== undefined) return !offer.authorizes;
  return !deps.routing.upholdsAuthorize(link.peer, plan.target.service);
}

/** True if a backup has room for a read, and has the caller's code. */
export function backupTakesRead(
  deps: SessionCallDependencies,
  plan: CallPlan,
  link: PeerLink,
): boolean {
  const hasRoom = !link.full && closedGate(link, plan) === undefined;
  if (!hasRoom) return false;
  const { target } = plan;
  const { isListed, refusal, offer } = deps.sessions.hostOn(link, target.service);
  if (!isListed || refusal !== undefined) return false;
  if (offer!.version < target.session!.version) return false;
  if (mayLackAuthorize(deps, plan, link, offer)) return false;
  return deps.hostFields.differences(link, target) === undefined;
}

/** True if the owner has the caller's code, so that a call needs no check of its input. */
export function ownerTakesPipelinedCall(
  deps: SessionCallDependencies,
  plan: CallPlan,
  link: PeerLink,
  { offer, refusal }: KnownHost,
): boolean {
  if (mayLackAuthorize(deps, plan, link, offer) || refusal !== undefined) return false;
  if (offer !== undefined && offer.version < plan.target.session!.version) return false;
  return deps.hostFields.differences(link, plan.target) === undefined;
}

/** True if a table's host stores and returns the fields that only this caller declares. */
export function keepsWholeRecords(plan: CallPlan, method: MethodDescription | undefined): boolean {
  const callerHasSchema = plan.target.session!.table !== undefined && !isGatewayCall(plan);
  return callerHasSchema && method?.wholeRecords === true;
}

/**
 * True if an older version of the method can answer a call with this input.
 * @param hasNewerHost true if the shard could move to a newer host. That host is preferred for a
 * table's new fields, since it may have an index on them.
 */
export function olderMethodCanAnswer(
  plan: CallPlan,
  older: MethodDescription,
  input: unknown,
  hasNewerHost: boolean,
): boolean {
  const schemas = plan.target.session!.schemas();
  if (!keepsWholeRecords(plan, older)) return canAnswer(older, schemas, input);
  return canStore(older, schemas, input, !hasNewerHost);
}

/**
 * Judges a host that has answered "no such method". True if it may have been rolled back, since its
 * offer lists the method, or if it is not in the directory yet. The call is then retried.
 */
export function mayBeOlderThanListed({ target }: CallPlan, host: KnownHost): boolean {
  const hasOlderVersions = target.session!.version > 1;
  if (!hasOlderVersions) return false;
  return !host.isListed || host.offer!.methods.has(target.method);
}

/** Asks the owner of a call's shard to move the shard to a host of at least this version. */
export function requestShardMove(
  { target, metadata, priority }: CallPlan,
  owner: PeerLink,
  call: SessionCall,
  version: number,
): void {
  const route = `${target.service}/${controlMethod}`;
  const fields = { route, deadlineMs: moveRequestMs, priority, metadata };
  const body = encodeSessionCall({ ...call, otherKeys: undefined }, ["move", `${version}`]);
  try {
    owner.open(messageTypes["service.call"], fields, body, false, ignoreAnswer);
  } catch {
    // The call asks again after its pause.
  }
}
