/**
 * Idempotency keys at a gateway. plugins/shared/calls/keyed.ts has the guarantees.
 *
 * A retried request may arrive on another connection and be routed to another node. So the gateway
 * caches its own responses, and replays them even if the node that ran the call is gone. An
 * uncertain outcome is not cached: the repeat becomes a new call under the same key, which routes
 * it to the node that knows whether it ran. The cache survives a reload.
 *
 * A key is scoped to the client's name. Nodes see only the gateway as their caller, so they receive
 * a digest of that name and the key. The client's claims are compared like the input, not added to
 * the scope: a retry after a change of roles must be refused, not run again.
 */
import { createHash } from "node:crypto";
import { json, problemResponse } from "../../../shared/http/problem.ts";
import { CallError, type Host } from "../../../../core/mod.ts";
import { claimsDigest } from "../../../shared/calls/gateway_client.ts";
import {
  inputBytes,
  type KeyedRequest,
  KeyedRequests,
  type Replay,
} from "../../../shared/calls/keyed.ts";
import { toJsonValue } from "../../../shared/http/json_values.ts";

/** A key that its client declares to be unguessable. */
const randomKey = /^random-.{22}/;

/** An anonymous client is named by its address, which may change between two attempts. */
export function scopeOf(client: string, key: string): string {
  return client.startsWith("anonymous:") && randomKey.test(key) ? "anonymous:" : client;
}

/** Registers a client's request in a gateway's response cache. */
export function enterKey(
  cache: KeyedRequests,
  client: string,
  subject: string,
  key: string,
  input: unknown,
  metadata: Readonly<Record<string, string>>,
): KeyedRequest {
  const body = inputBytes(toJsonValue(input, 2));
  return cache.enter(scopeOf(client, key), subject, key, body, claimsDigest(metadata, 0));
}

/** Returns the idempotency key that a client's key becomes in the cluster, at every gateway. */
export function scopedKey(scope: string, key: string): string {
  return createHash("sha256").update(`${scope}\n${key}`).digest("base64url");
}

/** Creates a gateway's response cache, in which a failure is a JSON problem document. */
export function gatewayKeys(host: Host): KeyedRequests {
  return new KeyedRequests({
    now: () => host.now(),
    headOf: (problem) => {
      const { code, mayHaveRun } = JSON.parse(new TextDecoder().decode(problem));
      return { code, mayHaveRun: mayHaveRun !== false };
    },
  });
}

/** Builds the response to a repeated request. Rejects if the request was refused. */
export async function replayedResponse(pending: Replay | Promise<Replay>): Promise<Response> {
  const replay = await pending;
  if ("code" in replay) {
    throw new CallError(replay.code, replay.message, { mayHaveRun: replay.mayHaveRun });
  }
  const value = JSON.parse(new TextDecoder().decode(replay.body));
  return replay.ok ? json(value) : problemResponse(value);
}
